"""The underlay addresses of simulated hosts, which change when a host is renumbered."""

from sim.world.names import address_of, nat_address_of

FIRST_SPARE = 5_000
"""Renumbered hosts get the addresses of the indices from here on, which no host has."""


class Addresses:
    """Which host has which address. An address that a host has given up is never used again."""

    def __init__(self) -> None:
        self._spare_of: dict[int, int] = {}
        self._last_spare = FIRST_SPARE
        self._hosts: dict[str, int] = {}
        """The host that has or had each address, its own or its NAT's."""

    def add(self, host: int) -> None:
        """Record a host's current addresses."""
        self._hosts[self.own(host)] = self._hosts[self.public(host)] = host

    def renumber(self, host: int) -> None:
        """Give a host, and any NAT in front of it, a new address."""
        self._last_spare += 1
        self._spare_of[host] = self._last_spare
        self.add(host)

    def own(self, host: int) -> str:
        """Return the address of a host's interface."""
        return address_of(self._spare_of.get(host, host))

    def public(self, host: int) -> str:
        """Return the address of the NAT in front of a host."""
        return nat_address_of(self._spare_of.get(host, host))

    def host_at(self, address: str) -> int | None:
        """Return the host whose interface has an address now."""
        host = self._hosts.get(address)
        return host if host is not None and self.own(host) == address else None

    def is_known(self, address: str) -> bool:
        """Return whether a host or a NAT has or had an address."""
        return address in self._hosts

    def last_host_at(self, address: str) -> int:
        """Return the host that has or had an address, or whose NAT does."""
        return self._hosts[address]
