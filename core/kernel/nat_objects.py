"""Kernel objects between the network and the outside: rules of an exposed host, its addresses, and ports of services.

They are data, like those of `core.kernel.objects`, whose header says what all have in common.
`datapath/firewall/nat.py` and `datapath/firewall/services.py` create them.
"""

from __future__ import annotations

from dataclasses import dataclass

from core.kernel.stage import Stage


@dataclass(frozen=True, slots=True)
class NatRules:
    """The rules between the network and what is outside, while this host is exposed; nftables table `weave-edge`."""

    bridge: str
    networks: tuple[str, ...]
    """CIDRs of exposed subnets. The outside may open connections to their containers."""
    masqueraded: tuple[str, ...]
    """Those of `networks` that are masqueraded: outside, their containers appear under this host's address, and the
    containers see this host's address in place of the outside's."""
    local: tuple[str, ...] = ()
    """Ranges `first-last` of containers here. They see the real addresses of the outside."""
    closed: tuple[str, ...] = ()
    """Subnets in which this host has an address for services only. They are masqueraded, and from outside only
    translated connections are let in."""
    is_whole: bool = True
    """All rules are there, and no foreign rule drops what these let pass. The desired state never says False."""

    stage = Stage.GUARD

    @property
    def key(self) -> tuple[str, ...]:
        return ("edge", self.bridge)


@dataclass(frozen=True, slots=True)
class BridgeAddress:
    """An address of this host in the network. We recognise ours by the label `<bridge>:expose`; for IPv6, by the
    missing duplicate address detection."""

    bridge: str
    cidr: str
    """`a.b.c.d/n`, or its like in IPv6."""

    stage = Stage.ADDRESS

    @property
    def key(self) -> tuple[str, ...]:
        return ("exposed", self.bridge, self.cidr)


@dataclass(frozen=True, slots=True)
class Listener:
    """A port that leads to the endpoints of a service. Connections are spread evenly over them."""

    protocol: str
    """`tcp` or `udp`."""
    address: str
    """An address of this host in the network; empty for every address that it has."""
    port: int
    """1..65535."""
    targets: tuple[tuple[str, int], ...]
    """Address and port of each endpoint, ascending, at least one; of the same family as `address`, if there is one."""
    spares_loopback: bool = False
    """For a port of every address: a program of this host listens there, too, and keeps the callers on loopback."""

    @property
    def place(self) -> tuple[str, str, int]:
        """Protocol, address and port."""
        return (self.protocol, self.address, self.port)


@dataclass(frozen=True, slots=True)
class Services:
    """All ports of this host that lead to services; nftables table `weave-services`. They are one object, so that 1,000
    ports change in one transaction."""

    listeners: tuple[Listener, ...]
    """Sorted by protocol, address and port; no two have the same."""
    is_whole: bool = True
    """All rules are there. The desired state never says False."""

    stage = Stage.UP

    @property
    def key(self) -> tuple[str, ...]:
        return ("services",)
