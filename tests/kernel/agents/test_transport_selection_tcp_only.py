"""Tests hosts between which only TCP is allowed: frames use a TCP tunnel, which does not delay control messages."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

import pytest

from adapters.tools.lab.hosts import Lab
from tests.kernel.agents.transport_lab import (
    BULK_PORT,
    SINK,
    SOURCE,
    Capture,
    address,
    connection_line,
    lab_text,
    output_of,
    packets,
    pair,
    reaches,
    rule,
    running_lab,
    transport,
    wait_for_transport,
)
from tests.support.labs import consensus
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.timeouts import TIMEOUT_S
from tests.support.waiting import eventually, eventually_contains

pytestmark = NEEDS_PRIVILEGES


@contextmanager
def no_udp(lab: Lab, one: str = "A", other: str = "B") -> Iterator[None]:
    """Drop all UDP between two hosts for the duration of the block."""
    with ExitStack() as stack:
        for here, there in ((one, other), (other, one)):
            stack.enter_context(rule(lab, here, f"iifname to-{there} meta l4proto udp drop"))
        yield


@pytest.fixture(scope="module")
def line() -> Iterator[Lab]:
    """Three hosts in a line, A–B–C."""
    text = lab_text("ABC", *consensus(3))
    with running_lab(text) as lab:
        wait_for_transport(lab, "fastdp")
        wait_for_transport(lab, "fastdp", "B", "C")
        yield lab


def test_traffic_falls_back_to_tcp_while_udp_is_blocked_and_returns(line: Lab) -> None:
    near, far = address(line, "B", "b"), address(line, "C", "c")
    with no_udp(line):
        wait_for_transport(line, "stream")
        # Small probes take a moment longer to time out. Until then, the reason may be the path MTU.
        status = eventually_contains(lambda: connection_line(line, "A", "B"), "UDP port 6784 blocked?")
        assert "established unencrypted stream" in status
        assert "sleeve: nothing arrives from" in status, "the status must give the reason why UDP is not used"
        assert transport(line, "B", "C") == "fastdp"
        for target in (near, far):
            # Flush the neighbour cache, so that an ARP broadcast must get through too.
            line.run("A.a", "ip", "neigh", "flush", "all")
            assert reaches(line, "A.a", target)
            assert reaches(line, "A.a", target, "-s", "10000")
    wait_for_transport(line, "fastdp")
    assert reaches(line, "A.a", far, "-s", "10000")


@pytest.mark.nightly("a further property of the TCP fallback")
def test_bulk_traffic_over_tcp_does_not_delay_control_messages(line: Lab) -> None:
    with no_udp(line):
        wait_for_transport(line, "stream")
        target = address(line, "C", "c")
        sink = line.start("C.c", "python3", "-c", SINK, str(BULK_PORT))
        eventually(lambda: f":{BULK_PORT} " in line.run("C.c", "ss", "-ltnH").stdout, "the sink")
        source = line.start("A.a", "python3", "-c", SOURCE, target, str(BULK_PORT), "12")
        # Attach a container, whose DNS record must reach the other hosts.
        line.add_container("C", "late")
        late = line.attach("C", "late").split("/")[0]
        path = str(line.namespace("C", "late").path)
        result = line.run("C", "weave", "dns-add", path, "-h", "late.weave.local", timeout_s=TIMEOUT_S)
        assert result.returncode == 0, result.stderr
        eventually(lambda: late in line.run("A", "weave", "dns-lookup", "late").stdout, "the new DNS record")
        assert source.poll() is None, "the record must arrive during the bulk transfer"
        assert transport(line, "A", "B") == "stream"
        sent, received = int(output_of(source)), int(output_of(sink))
        assert sent == received
        assert received > 20 << 20
        assert transport(line, "A", "B") == "stream", "bulk traffic must not make the stream time out"


def test_password_encrypts_the_tcp_stream_on_the_wire() -> None:
    pattern = "77656176656e6574"
    with running_lab(pair("--password wfvAwt7sj")) as lab, no_udp(lab):
        wait_for_transport(lab, "stream")
        assert "encrypted=true" in connection_line(lab, "A", "B")
        target = address(lab, "B", "b")
        assert reaches(lab, "A.a", target)
        capture = Capture(lab, "A", "to-B")
        assert reaches(lab, "A.a", target, "-p", pattern, "-s", "2000")
        pcap = capture.end()
        assert packets(pcap, "tcp port 6783") >= 6
        assert packets(pcap, "udp port 6784") == 0
        assert bytes.fromhex(pattern * 3) not in pcap
