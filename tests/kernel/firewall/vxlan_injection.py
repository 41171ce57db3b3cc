"""Injects unencrypted VXLAN packets, and checks whether the overlay firewall lets them through."""

import socket

from core.kernel.objects import EspAssociation, EspPolicy, KernelObject, OverlayFirewall, PlaintextPeer
from tests.kernel.datapath_world import PORT, Host, Namespace

SECURITY_TYPES = (OverlayFirewall, PlaintextPeer, EspPolicy, EspAssociation)
World = tuple[Host, Host, tuple[str, str]]


def gets_through(world: World) -> bool:
    result = world[0].containers[0].sh("ping", "-c2", "-i0.05", "-W0.4", "-q", "10.32.0.2")
    return "100% packet loss" not in result.stdout


def security_objects(host: Host) -> list[KernelObject]:
    return [item for item in host.observe() if isinstance(item, SECURITY_TYPES)]


def inject(source: Namespace, address: str) -> None:
    """Send a datagram with a valid VXLAN header."""
    code = f"import socket; socket.socket(2, 2).sendto(bytes([8]) + bytes(60), ({address!r}, {PORT}))"
    source.sh("python3", "-S", "-c", code)


NOBODY = 65534
"""An unprivileged user."""


def sends_as(source: Namespace, address: str, user: int) -> bool:
    """Return whether a user on a host or in a container can send a datagram with a valid VXLAN header."""
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    send = f"socket.socket({family:d}, 2).sendto(bytes([8]) + bytes(60), ({address!r}, {PORT}))"
    code = f"import os, socket; os.setuid({user}); {send}"
    return source.sh("python3", "-S", "-c", code).returncode == 0


def injected_count(host: Host) -> int:
    """Return how many injected packets have reached the VXLAN device, where the eBPF program drops and counts them."""
    return host.run(host.driver.drops)["key"]


def check_firewall_over_ipv6(world: World, address_a: str, address_b: str) -> None:
    """Check what the overlay firewall lets through between two hosts on an IPv6 underlay."""
    a, b, _ = world
    b.create(OverlayFirewall(PORT))
    assert not gets_through(world)
    b.create(PlaintextPeer(address_a))
    assert gets_through(world)
    a.create(OverlayFirewall(PORT))
    assert not gets_through(world)
    a.create(PlaintextPeer(address_b))
    assert gets_through(world)
    assert security_objects(a) == [OverlayFirewall(PORT), PlaintextPeer(address_b)]
    before = injected_count(b)
    sends_as(a, address_b, NOBODY)
    assert injected_count(b) == before
