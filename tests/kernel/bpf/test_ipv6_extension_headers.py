"""Checks with single packets that IPv6 extension headers change no verdict of a policy."""

import struct
from collections.abc import Iterator

import pytest

from core.kernel.policy_objects import ANY_CLASS, ANY_PROTOCOL, NO_SET, PolicyChange, PolicyRule, SetId
from datapath.bpf.policy_maps import PortPolicy
from datapath.bpf.programs import Programs
from datapath.netlink import interfaces
from tests.kernel.bpf.single_packets import DROPPED, LOOPBACK, PASSES, UDP, run_ipv6
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = NEEDS_PRIVILEGES
OWN, OTHER = "fd00:32::2", "fd00:32::9"
HOP_BY_HOP, ROUTING, FRAGMENT, OPTIONS = 0, 43, 44, 60
OPEN_PORT, CLOSED_PORT = 80, 5000


@pytest.fixture(scope="module")
def programs() -> Iterator[Programs]:
    """The eBPF programs, with a container whose policy denies only `CLOSED_PORT`."""
    with pytest.MonkeyPatch.context() as patch:
        # Force new maps, even if an agent runs on this machine.
        patch.setattr(interfaces, "interfaces", lambda **_: ())
        loaded = Programs(None)
    into = SetId(7)
    rules = (
        PolicyRule(into, ANY_CLASS, UDP, CLOSED_PORT, 16, is_allowed=False),
        PolicyRule(into, ANY_CLASS, ANY_PROTOCOL, 0, 0, is_allowed=True),
    )
    loaded.policy.change(PolicyChange(rules, ()))
    loaded.policy.set_port(LOOPBACK, PortPolicy(into, NO_SET, (OWN,)))
    yield loaded
    loaded.close()


def datagram(headers: tuple[int, ...], port: int, *, size: int = 8, fragment_id: int = 1) -> tuple[int, bytes]:
    """Return the next header and payload of a datagram, or its first fragment. Other headers have `size` bytes."""
    payload = b""
    for kind, following in zip(headers, (*headers[1:], UDP), strict=True):
        if kind == FRAGMENT:
            # Receivers ignore the second byte.
            payload += struct.pack("!BBHI", following, 0xFF, 1, fragment_id)
        else:
            payload += bytes((following, size // 8 - 1)).ljust(size, b"\0")
    return headers[0], payload + struct.pack("!HHHH", 999, port, 8, 0)


def receive(programs: Programs, rest: tuple[int, bytes]) -> int:
    return run_ipv6(programs, "to_container", OTHER, OWN, rest)


@pytest.mark.parametrize("size", [8, 264])
@pytest.mark.parametrize(
    "headers",
    [
        (OPTIONS,),
        (HOP_BY_HOP,),
        (ROUTING,),
        (FRAGMENT,),
        (FRAGMENT, OPTIONS),
        (HOP_BY_HOP, OPTIONS, ROUTING, FRAGMENT, OPTIONS),
    ],
)
def test_port_decides_behind_extension_headers(programs: Programs, headers: tuple[int, ...], size: int) -> None:
    assert receive(programs, datagram(headers, CLOSED_PORT, size=size)) == DROPPED
    assert receive(programs, datagram(headers, OPEN_PORT, size=size)) == PASSES


def test_packet_with_more_than_five_extension_headers_is_dropped(programs: Programs) -> None:
    assert receive(programs, datagram((OPTIONS,) * 6, OPEN_PORT)) == DROPPED


def test_first_fragment_that_ends_within_its_extension_headers_is_dropped(programs: Programs) -> None:
    next_header, payload = datagram((FRAGMENT, OPTIONS, OPTIONS), OPEN_PORT)
    assert receive(programs, (next_header, payload[:16])) == DROPPED


@pytest.mark.parametrize(("port", "verdict"), [(OPEN_PORT, PASSES), (CLOSED_PORT, DROPPED)])
def test_later_fragment_that_names_an_extension_header_shares_the_verdict_of_the_first(
    programs: Programs, port: int, verdict: int
) -> None:
    assert receive(programs, datagram((FRAGMENT, OPTIONS), port, fragment_id=port)) == verdict
    assert receive(programs, (FRAGMENT, struct.pack("!BBHI", OPTIONS, 0, 800, port) + bytes(8))) == verdict
