"""Tracks which services (load-balanced ports) simulated users have created, so that the checks know what to expect.

It records whether each service must exist, and to which containers it must forward. That is known while only one host
changes it. Once a second host exports it, any host may change it, and `sim.expected.writes` alone says what to expect.
"""

from dataclasses import dataclass

from core.ordered_set import OrderedSet

ALL_HOSTS = "all"
PORT = 10_000
"""The port of service 0."""


@dataclass(slots=True)
class Promised:
    """The expected state of a service."""

    host: int
    """The host on which it is changed."""
    container: str
    """Its endpoint. Empty stands for all containers, and on a named network for an import."""
    is_sure: bool = False
    """Whether the last change was acknowledged."""
    is_gone: bool = False
    """Whether the last change was a removal."""
    network: str = ""
    """Its named network; empty for `weave`."""
    listener: str = ALL_HOSTS
    """The peer name of the host that listens. A reinstall under another name does not take the service over."""
    keeps_client_address: bool = False

    def listens_on(self, peer: str) -> bool:
        return not self.is_gone and self.listener in (ALL_HOSTS, peer)


class ExpectedServices:
    """The services of all hosts."""

    def __init__(self) -> None:
        self._services: dict[int, Promised] = {}
        self._shared: OrderedSet[int] = OrderedSet()
        """The services that several hosts change."""
        self.modes: dict[int, OrderedSet[bool]] = {}
        """By service, the modes that it has ever had to have: True for keeping the client's address."""
        self.exposures: dict[tuple[int, str], bool | None] = {}
        """By host and named network, whether the host is exposed there; None while that is unknown."""

    def port_of(self, service: int) -> int:
        """Return the unique port of a service."""
        return PORT + service

    def is_there(self, host: int, service: int) -> bool:
        """Return whether a service is known to exist and is managed on that host, or is shared."""
        if service in self._shared:
            return True
        expected = self._services.get(service)
        return expected is not None and expected.host == host and expected.is_sure and not expected.is_gone

    def record_request(self, host: int, service: int, container: str, network: str = "", *, listener: str = "") -> bool:
        """Record a request to create or update a service. Return False if that host may not change it now.

        A service that is bound again keeps its network, its hosts and its options.
        """
        expected = self._services.get(service)
        if expected is not None and expected.host != host and not (network or expected.network):
            del self._services[service]
            self._shared.add(service)
        if service in self._shared:
            return not network
        if expected is not None and (expected.host != host or not expected.is_sure):
            return False
        promised = Promised(host, container, network=network, listener=listener or ALL_HOSTS)
        if expected is not None and not expected.is_gone:
            promised.network = network or expected.network
            promised.listener = listener or expected.listener
            promised.keeps_client_address = expected.keeps_client_address
        self._services[service] = promised
        return True

    def default_mode(self, service: int, listener: str) -> bool | None:
        """Return whether an export of IPv4 containers without an option keeps the client's address; None if unknown."""
        expected = self._services.get(service)
        if expected is None or not expected.is_sure:
            return None if service in self.modes else True
        is_import = bool(expected.network) and not expected.container
        is_narrowed = expected.listener == ALL_HOSTS != listener
        is_new = expected.is_gone or is_import or is_narrowed
        return is_new or expected.keeps_client_address

    def record_mode(self, service: int, *, keeps_client_address: bool) -> None:
        """Record the mode of a definition whose request was just recorded."""
        self.modes.setdefault(service, OrderedSet()).add(keeps_client_address)
        if service in self._services:
            self._services[service].keeps_client_address = keeps_client_address

    def remove(self, host: int, service: int) -> bool:
        """Record a request to remove a service. Return False if it does not exist."""
        if not self.is_there(host, service):
            return False
        if service not in self._shared:
            self._services[service] = Promised(host, "", is_gone=True, network=self._services[service].network)
        return True

    def answered(self, name: str, *, is_done: bool) -> None:
        """Record a response. After a refusal, the state of the service is unknown."""
        expected = self._services.get(int(name.removeprefix("s")))
        if expected is not None:
            expected.is_sure = is_done

    def forget(self, host: int) -> None:
        """Drop all expectations about a host's services."""
        self._services = {number: expected for number, expected in self._services.items() if expected.host != host}
        self.exposures.update((key, None) for key in tuple(self.exposures) if key[0] == host)

    def sure(self) -> tuple[tuple[int, Promised], ...]:
        """Return the services whose last change was acknowledged, by number."""
        return tuple((number, expected) for number, expected in sorted(self._services.items()) if expected.is_sure)


def name_of(service: int) -> str:
    """Return the name of a service."""
    return f"s{service}"
