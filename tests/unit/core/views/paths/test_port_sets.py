"""Tests the edges of sets of ports."""

from core.policy.model import PROTOCOLS
from core.types import PORT_MAX
from core.views.paths.port_sets import WITHOUT_PORTS, PortRange, port_set, ports_text

TCP = PROTOCOLS["TCP"]


def test_only_adjacent_ports_are_merged() -> None:
    assert ports_text(port_set(PortRange(TCP, port, port) for port in (83, 80, 81))) == "80-81/tcp, 83/tcp"


def test_the_first_and_the_last_port_are_named_if_they_are_closed() -> None:
    others = (PortRange(protocol, 1, PORT_MAX) for protocol in PROTOCOLS.values() if protocol != TCP)
    ports = port_set((WITHOUT_PORTS, PortRange(TCP, 2, PORT_MAX - 1), *others))
    assert ports_text(ports) == "all ports except 1/tcp, 65535/tcp"
