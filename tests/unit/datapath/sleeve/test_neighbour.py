"""Tests the transport states that both ends of a tunnel report as they probe each other, in simulated time."""

import itertools
import socket
from ipaddress import ip_address

import pytest

from core.mesh.transports.failure_detection import SILENT_MS
from datapath.sleeve import aead, frame, keys
from datapath.sleeve.control import Epochs, Path
from datapath.sleeve.encoder import CAPACITY_MAX
from datapath.sleeve.neighbour import (
    FASTDP,
    RECONNECT_MS,
    SLEEVE,
    STREAM,
    STREAM_AFTER_MS,
    STREAM_AGAIN_MS,
    STREAM_LINGER_MS,
    Neighbour,
)
from datapath.sleeve.probes import packet_format
from datapath.sleeve.sockets import text_of
from datapath.sleeve.stream import Stream
from tests.unit.datapath.sleeve import neighbour_pair
from tests.unit.datapath.sleeve.neighbour_pair import ADDRESSES, End, Passes, World
from tests.unit.datapath.sleeve.sleeve_pair import SESSION


@pytest.mark.parametrize("addresses", [ADDRESSES, ("2001:db8::1", "2001:db8::2")])
def test_both_transports_come_up_at_both_ends(addresses: tuple[str, str], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(neighbour_pair, "ADDRESSES", addresses)
    world, sizes = World(), dict[int, None]()
    world.run(1_000, lambda _, by, size: by != FASTDP or sizes.setdefault(size) is None)
    assert max(sizes) == frame.VNET_SIZE + 14 + 1376, "as large as the largest frame"
    for end in world.ends:
        fast, sleeve = end.path(FASTDP), end.path(SLEEVE)
        assert fast is not None
        assert (fast.is_up, fast.mtu) == (True, 1376)
        assert sleeve is not None
        assert sleeve.is_up
    fast = world.ends[0].path(FASTDP)
    assert fast is not None
    assert fast.address == text_of((addresses[1], 7784))


@pytest.mark.parametrize("was_up", [False, True])
def test_fastdp_down_reason_distinguishes_blocked_one_way_and_mtu_failures(was_up: bool) -> None:
    cases: list[tuple[Passes, str, str]] = [
        (lambda _, by, __: by == SLEEVE, "no VXLAN arrives", "no VXLAN arrives"),
        (lambda number, by, _: by == SLEEVE or number == 0, "no VXLAN arrives", "VXLAN arrives one way only"),
        (lambda _, by, size: by == SLEEVE or size < 1000, "frames of 1390 bytes", "frames of 1390 bytes"),
        (lambda number, by, size: by == SLEEVE or size < 1000 or number == 0, "frames of 1390", "frames of 1390"),
    ]
    for passes, at_first, at_second in cases:
        world = World()
        world.run(10_000 if was_up else 0)
        world.run(20_000, passes)
        assert world.why(0).startswith(at_first)
        assert world.why(1).startswith(at_second)
        assert world.why(0, SLEEVE) == ""
        world.run(5_000)
        assert world.why(0) == world.why(1) == ""


@pytest.mark.parametrize(
    ("is_sealed", "hint"), [(True, "ESP, IP protocol 50, blocked?"), (False, "UDP port 7784 blocked?")]
)
def test_fastdp_down_reason_names_esp_or_the_vxlan_port(is_sealed: bool, hint: str) -> None:
    world = World(is_sealed=is_sealed)
    world.run(20_000, lambda number, by, _: by == SLEEVE or number == 0)
    assert world.why(0) == f"no VXLAN arrives from 198.18.0.2 ({hint})"
    assert world.why(1).endswith(f"198.18.0.1 does not receive ours ({hint.replace('7784', '6784')})")


def test_sleeve_down_reason_names_the_destination_udp_port() -> None:
    world = World()
    world.run(20_000, lambda number, _, __: number == 0)
    assert world.why(0, SLEEVE) == "nothing arrives from 198.18.0.2 (UDP port 6783 blocked?)"
    assert world.why(1, SLEEVE) == (
        "datagrams pass one way only: 198.18.0.1 does not receive ours (UDP port 6783 blocked?)"
    )


def test_fastdp_failure_is_reported_within_three_seconds_and_the_sleeve_stays_up() -> None:
    world = World()
    world.run(10_000)
    for end in world.ends:
        end.reports.clear()
    world.run(3_000, lambda _, by, __: by == SLEEVE)
    for end in world.ends:
        path = end.path(FASTDP)
        assert path is not None
        assert not path.is_up
        assert end.path(SLEEVE) is None


def test_fastdp_down_reason_names_a_nat_and_its_address() -> None:
    world = World()
    world.sources[0] = "203.0.113.9"
    world.run(5_000)
    assert "203.0.113.9" in world.why(1)
    assert "NAT" in world.why(1)


def test_only_an_acceptor_whose_replies_are_lost_changes_its_source_address() -> None:
    world = World()
    dialler, acceptor = (end.me for end in world.ends)

    def follows(neighbour: Neighbour) -> bool:
        return neighbour.has_moved(neighbour.endpoint.remote, "192.0.2.7")

    world.run(5_000, lambda number, *_: number == 0)
    assert (follows(dialler), follows(acceptor)) == (False, True)
    world.run(5_000)
    assert not follows(acceptor), "the two ends would chase each other"
    assert acceptor.has_moved(("198.18.0.1", 20_000), "192.0.2.7")


@pytest.mark.parametrize(
    ("arrives_from", "renewing"),
    [((0, 1), []), ((1,), [0, 1]), ((0,), [0]), ((), [0, 1])],
    ids=["both ways", "only to the dialler", "only to the acceptor", "neither way"],
)
def test_dialler_renews_its_socket_until_the_sleeve_is_up_and_the_acceptor_until_it_hears(
    arrives_from: tuple[int, ...], renewing: list[int]
) -> None:
    world, renewals = World(), [0, 0]
    for _ in range(4 * RECONNECT_MS // 1_000):
        world.run(1_000, lambda number, *_: number in arrives_from)
        for number, end in enumerate(world.ends):
            renewals[number] += end.me.next_remote(world.now_ms) is not None
    assert renewals == [4 * (number in renewing) for number in (0, 1)]


def test_a_replayed_probe_is_ignored() -> None:
    world = World()
    world.run(1_000)
    end, source = world.ends[0], ip_address(ADDRESSES[0]).packed
    end.out.clear()
    end.me._probe_fast(world.now_ms, end)
    parsed = packet_format.parse_frame(memoryview(end.out[0][1]))
    assert parsed is not None
    assert world.ends[1].me.take_fast_probe(source, parsed[1], world.now_ms)
    assert not world.ends[1].me.take_fast_probe(source, parsed[1], world.now_ms)


def test_a_report_that_the_agent_does_not_accept_is_repeated() -> None:
    world = World()
    world.ends[0].accepts_reports = False
    world.run(5_000)
    assert world.ends[0].reports == []
    world.ends[0].accepts_reports = True
    world.run(100)
    assert world.why(0) == ""


@pytest.mark.parametrize("silent", [(0,), (1,), (0, 1)])
@pytest.mark.parametrize("is_fast_up", [False, True])
def test_path_mtu_recovers_soon_after_a_one_way_or_two_way_outage(silent: tuple[int, ...], is_fast_up: bool) -> None:
    world = World()
    for end in world.ends:
        end.me._pmtu.limit(1472, 0)
    world.run(20_000, lambda _, by, __: is_fast_up or by == SLEEVE)
    assert [end.me.sending.capacity for end in world.ends] == [1472, 1472]
    world.run(25_000, lambda number, *_: number not in silent)
    world.run(9_000, lambda _, by, __: is_fast_up or by == SLEEVE)
    assert [end.me.sending.capacity for end in world.ends] == [1472, 1472]


@pytest.mark.parametrize(("age_ms", "count"), [(keys.ROTATION_MS, 0), (keys.ROTATION_MS_MIN, keys.ROTATION_DATAGRAMS)])
def test_keys_rotate_by_age_or_volume_only_while_the_tunnel_is_up(age_ms: int, count: int) -> None:
    world = World()
    world.run(1_000)
    end = world.ends[0]

    def age_keys() -> None:
        end.me.sending.keys._since_ms -= age_ms
        end.me.sending.keys._since_count -= count

    age_keys()
    world.run(1_000)
    assert end.me.sending.keys.epoch == 1
    assert [message for message in end.reports if isinstance(message, Epochs)] == [Epochs(SESSION, 1, 0, 0)]
    world.run(20_000, lambda *_: False)
    age_keys()
    world.run(20_000, lambda *_: False)
    assert end.me.sending.keys.epoch == 1


def test_aegis_is_negotiated_only_if_both_ends_have_aes_support() -> None:
    for has_aes, cipher in ((True, aead.AEGIS), (False, aead.CHACHA)):
        world = World()
        world.ends[0].me._has_aes = True
        world.ends[1].me._has_aes = has_aes
        world.run(1_000)
        assert [end.me.sending.keys.aead.cipher for end in world.ends] == [cipher, cipher]
    world = World(is_sealed=False)
    world.run(1_000)
    assert world.ends[0].me.sending.keys.aead.cipher == aead.PLAIN


def only_tcp(_: int, by: str, __: int) -> bool:
    return by == STREAM


def test_only_the_dialler_opens_a_tcp_stream_and_only_if_udp_is_blocked() -> None:
    world = World()
    world.run(60_000, lambda _, by, __: by == SLEEVE)
    world.run(60_000, lambda _, by, __: by == FASTDP)
    world.run(1_000)
    assert [end.stream_requests for end in world.ends] == [[], []]
    since_ms = world.now_ms
    world.run(20_000, only_tcp)
    dialler_requests, acceptor_requests = (end.stream_requests for end in world.ends)
    assert SILENT_MS + STREAM_AFTER_MS - 500 <= dialler_requests[0] - since_ms <= 2 * SILENT_MS + STREAM_AFTER_MS + 500
    assert [later - sooner for sooner, later in itertools.pairwise(dialler_requests)] == [STREAM_AGAIN_MS] * (
        len(dialler_requests) - 1
    )
    assert acceptor_requests == [], "the acceptor may be unable to dial the other end"


def test_frames_use_the_tcp_stream_only_while_udp_is_blocked() -> None:
    world = World()
    world.run(4_000, only_tcp)
    world.connect_stream()
    world.run(1_000, only_tcp)
    for end in world.ends:
        path = end.path(STREAM)
        assert path is not None
        assert (path.is_up, path.mtu, path.why) == (True, 1376, "")
        assert end.me.by_stream
        assert end.me.sending.capacity == CAPACITY_MAX, "TCP does its own segmentation"
    world.run(2_000, lambda _, by, __: by != FASTDP)
    for end in world.ends:
        assert not end.me.by_stream
        assert end.me.stream is not None
        assert end.me.sending.capacity < 2_000
    world.run(STREAM_LINGER_MS)
    assert world.ends[0].me.stream is None
    assert world.why(0, STREAM) == "not needed any more (TCP port 7783 of 198.18.0.2)"
    assert len(world.ends[0].stream_requests) == 1


def test_tcp_stream_stays_open_while_udp_is_intermittent() -> None:
    world = World()
    world.run(4_000, only_tcp)
    world.connect_stream()
    for _ in range(10):
        world.run(5_000, only_tcp)
        world.run(5_000)
    assert len(world.ends[0].stream_requests) == 1
    paths = [message for message in world.ends[0].reports if isinstance(message, Path) and message.transport == STREAM]
    assert [path.is_up for path in paths] == [True]


def test_unresponsive_tcp_stream_is_closed_and_requested_again() -> None:
    for was_up in (False, True):
        world = World()
        world.run(4_000, only_tcp)
        world.connect_stream()
        world.run(2_000 * was_up, only_tcp)
        assert world.ends[0].me.by_stream == was_up
        world.run(20_000, lambda *_: False)
        assert world.ends[0].me.stream is None
        assert not world.ends[0].me.by_stream
        assert world.why(0, STREAM).startswith("silent")
        assert len(world.ends[0].stream_requests) >= 2


def test_closing_an_unused_tcp_stream_does_not_change_the_path_state() -> None:
    world = World()
    world.run(4_000, only_tcp)
    world.connect_stream()
    world.run(1_000, only_tcp)
    for end in world.ends:
        sock, other = socket.socketpair()
        end.me.on_stream_end(Stream(sock, b"", world.now_ms), "a stranger", world.now_ms)
        other.close()
        assert end.me.by_stream
    world.run(1_000, only_tcp)
    for end in world.ends:
        path = end.path(STREAM)
        assert path is not None
        assert path.is_up


def no_vxlan(_: int, by: str, __: int) -> bool:
    return by == SLEEVE


def test_probe_traffic_to_an_idle_neighbour_stays_within_its_budget() -> None:
    """Each of twenty hosts may send 10 kB/s. The limits here exclude about 60 bytes of headers per packet."""
    cases: list[tuple[Passes, int]] = [(lambda *_: True, 350), (no_vxlan, 500), (lambda _, by, __: by == FASTDP, 400)]
    for passes, bytes_per_s_max in cases:
        world = World()
        for end in world.ends:
            end.me._pmtu.limit(1472, 0)
        world.run(40_000, passes)
        world.go_idle(passes)
        for end in world.ends:
            end.reports.clear()
        world.run(60_000, passes)
        assert max(world.sent) / 60 <= bytes_per_s_max
        assert [message for end in world.ends for message in end.reports if isinstance(message, Path)] == []


def test_ticking_only_when_due_detects_a_failure_with_few_wakeups() -> None:
    """Calling `tick` earlier makes no difference."""
    world = World()
    world.run(10_000)
    world.go_idle()
    for end in world.ends:
        end.reports.clear()
    wakeups = 0
    for _ in range(60_000 // 25):
        due = [end.me.due_ms for end in world.ends]
        if min(due) <= world.now_ms + 25:
            wakeups += 1
            world.run(25, no_vxlan)
        else:
            world.now_ms += 25
    paths = [end.path(FASTDP) for end in world.ends]
    assert all(path is not None and not path.is_up for path in paths)
    assert wakeups < 600


def test_one_frame_on_an_idle_path_triggers_failure_detection_within_three_seconds() -> None:
    for passes in (lambda *_: True, no_vxlan, lambda number, by, _: by == SLEEVE or number == 1):
        world = World()
        world.run(10_000)
        world.go_idle()
        world.run(1_000, passes)
        before = world.sent[0]
        end = world.ends[0]
        end.me.record_usage(world.now_ms, is_used=True, has_large_frames=True)
        for _ in range(12):
            world.run(250, passes)
            end.me.record_usage(world.now_ms, is_used=False, has_large_frames=False)
        path = end.path(FASTDP)
        assert path is not None
        assert path.is_up == (passes(0, FASTDP, 1400) and passes(1, FASTDP, 1400))
        if path.is_up:
            assert world.sent[0] - before < 3 * 1_500


@pytest.mark.parametrize("dead_ms", [10_000, 120_000])
def test_unblocked_path_comes_up_within_five_seconds_whether_idle_or_in_use(dead_ms: int) -> None:
    for is_idle in (False, True):
        world = World()
        world.run(10_000)
        if is_idle:
            world.go_idle()
        world.run(dead_ms, no_vxlan)
        world.run(5_000)
        assert all(end.path(FASTDP).is_up for end in world.ends)  # type: ignore[union-attr]


@pytest.mark.parametrize("is_idle", [False, True])
def test_restarted_worker_brings_up_both_transports_within_a_second(is_idle: bool) -> None:
    world = World()
    world.run(10_000)
    if is_idle:
        world.go_idle()
    world.ends = (End(0, incarnation=2, now_ms=world.now_ms), world.ends[1])
    world.run(1_000)
    for end in world.ends:
        for transport in (FASTDP, SLEEVE):
            assert end.path(transport).is_up  # type: ignore[union-attr]


def test_path_mtu_is_probed_again_once_traffic_uses_the_sleeve() -> None:
    world = World()
    for end in world.ends:
        end.me._pmtu.limit(1472, 0)
    world.run(20_000)
    world.go_idle()
    for end in world.ends:
        end.datagram_size_max = 1300
    world.run(20_000)
    assert [end.me.sending.capacity for end in world.ends] == [1472, 1472], (
        "an idle path sends nothing that reveals the lower MTU"
    )
    world.is_busy = True
    world.run(15_000, no_vxlan)
    assert all(1200 < end.me.sending.capacity <= 1300 for end in world.ends)


@pytest.mark.parametrize("is_idle", [False, True])
def test_the_sleeve_of_a_silent_neighbour_is_reported_down_before_fastdp(is_idle: bool) -> None:
    world = World()
    world.run(10_000)
    if is_idle:
        world.go_idle()
    end = world.ends[0]
    end.reports.clear()
    world.run(8_000, lambda *_: False)
    changes = [(path.transport, path.is_up) for path in end.reports if isinstance(path, Path)]
    assert changes == [(SLEEVE, False), (FASTDP, False)]


@pytest.mark.parametrize("is_idle", [False, True])
def test_stall_of_both_ends_causes_no_path_state_change(is_idle: bool) -> None:
    world = World()
    world.run(10_000)
    if is_idle:
        world.go_idle()
    world.now_ms += 45_000
    for end in world.ends:
        end.reports.clear()
        end.me.excuse(45_000, world.now_ms)
    world.run(15_000)
    assert [path for end in world.ends for path in end.reports if isinstance(path, Path)] == []


def test_an_idle_path_gets_mostly_small_probes_and_still_fails_if_large_ones_are_lost() -> None:
    world = World()
    world.run(10_000)
    world.go_idle()
    world.run(60_000)
    assert max(world.sent) / 60 < 100
    world.run(23_000, lambda _number, _transport, size: size < 1_000)
    assert all(world.why(number) for number in range(2))
    assert [world.why(number, SLEEVE) for number in range(2)] == ["", ""]
