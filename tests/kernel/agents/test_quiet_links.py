"""Tests real agents on a link that carries only small frames, until large ones meet an MTU black hole."""

import time
from collections.abc import Iterator

import pytest

from adapters.tools.lab.hosts import Lab
from tests.kernel.agents.transport_lab import (
    BULK_PORT,
    SINK,
    SOURCE,
    Capture,
    address,
    connection_line,
    output_of,
    packets,
    pair,
    reaches,
    rule,
    running_lab,
    transport,
    wait_for_transport,
)
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.waiting import eventually

pytestmark = NEEDS_PRIVILEGES
BLACK_HOLE = "udp dport { 6783, 6784 } meta length > 1000 drop"
CAPTURE_S = 3
PORTS = {"sleeve": 6783, "fastdp": 6784}


@pytest.fixture
def lab() -> Iterator[Lab]:
    """Two hosts between which one small ping per second passes."""
    with running_lab(pair()) as lab:
        for host, peer in ("AB", "BA"):
            lab.run(host, "ip", "link", "set", f"to-{peer}", "gso_max_segs", "1")
        with lab.start("A.a", "ping", "-q", address(lab, "B", "b")) as pings:
            yield lab
            pings.terminate()


def wait_for_small_probes(lab: Lab, wanted: str) -> None:
    """Wait until a transport is in use and probed, and no large packet passes for some seconds."""
    port = f"udp dst port {PORTS[wanted]}"

    def are_all_small() -> bool:
        capture = Capture(lab, "A", "to-B")
        time.sleep(CAPTURE_S)
        captured = capture.end()
        return packets(captured, port) > 4 * CAPTURE_S and packets(captured, f"{port} and greater 600") == 0

    wait_for_transport(lab, wanted)
    eventually(are_all_small, "only small probes")


def test_one_large_frame_among_small_ones_moves_the_link_to_the_sleeve(lab: Lab) -> None:
    wait_for_small_probes(lab, "fastdp")
    target = address(lab, "B", "b")
    with rule(lab, "A", BLACK_HOLE), rule(lab, "B", BLACK_HOLE):
        lab.run("A.a", "ping", "-c1", "-W1", "-s1300", target)
        eventually(lambda: transport(lab, "A", "B") == "sleeve", "the sleeve")
        eventually(lambda: reaches(lab, "A.a", target, "-s1300", "-Mdont"), "a large packet")


@pytest.mark.nightly("a further fault of the path MTU")
def test_a_download_completes_although_the_mtu_of_the_quiet_sleeve_has_shrunk(lab: Lab) -> None:
    target = address(lab, "B", "b")
    with rule(lab, "A", "udp dport 6784 drop", "inet"):
        eventually(lambda: "mtu=1410" in connection_line(lab, "A", "B"), "the sleeve with the full MTU")
        wait_for_small_probes(lab, "sleeve")
        with rule(lab, "B", BLACK_HOLE):
            sink = lab.start("B.b", "python3", "-c", SINK, str(BULK_PORT))
            eventually(lambda: f":{BULK_PORT} " in lab.run("B.b", "ss", "-ltnH").stdout, "the sink")
            source = lab.start("A.a", "python3", "-c", SOURCE, target, str(BULK_PORT), "0.1")
            assert int(output_of(source)) == int(output_of(sink)) > 0
