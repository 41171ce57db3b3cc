"""Tests simulated tunnels: detecting which transports work, selecting one, and encrypting where required."""

from __future__ import annotations

from dataclasses import replace

import pytest

from core.events import PathDown, PathUp
from core.kernel.objects import (
    FASTDP,
    SLEEVE,
    STREAM,
    BroadcastTree,
    EspAssociation,
    EspPolicy,
    NextHop,
    OpResult,
    OverlayFirewall,
    Refused,
    RetryLater,
    Tunnel,
    VxlanPort,
)
from core.replica import Replica
from sim.actions import (
    Attach,
    BlackHole,
    Block,
    Clog,
    EndSleeve,
    HostIndex,
    Kill,
    LoseObject,
    RestartNat,
    Start,
    Unblock,
)
from sim.expected.state import Violation
from sim.scenario import HostSpec
from sim.world.kernel import LOAD_BYTES
from tests.unit.sim.watched import THREE, TWO, A, B, C, Watched

HIDDEN = (HostSpec("a"), HostSpec("b", (A,), behind_nat=True))
ESP = tuple(replace(host, esp=True) for host in TWO)


def choice(watched: Watched, host: HostIndex, other: HostIndex) -> tuple[str, str, str]:
    """Return the state of a connection, its transport, and the reason for that choice."""
    replica = watched.world.hosts[host].replica
    assert isinstance(replica, Replica)
    peer = watched.world.hosts[other].config.peer
    line = next(line for line in replica.mesh.describe().connections if line.peer == peer)
    return line.state, str(dict(line.attributes).get("name", "")), line.why


def transports(watched: Watched) -> list[str]:
    return [choice(watched, A, B)[1], choice(watched, B, A)[1]]


def made(hosts: tuple[HostSpec, ...] = TWO, **fields: object) -> Watched:
    """Return connected hosts with one container each."""
    watched = Watched(hosts, **fields)
    for index in range(len(hosts)):
        watched.perform(Attach(HostIndex(index), f"c{index}"))
    watched.wait(10_000)
    return watched


def problems(watched: Watched) -> list[str]:
    return watched.run.checks.unfinished()


def test_fastdp_is_selected_when_vxlan_works() -> None:
    watched = made()
    assert choice(watched, A, B) == ("established", FASTDP, "")
    assert [event.transport for event in watched.events(A, PathUp)].count(SLEEVE) >= 1
    assert problems(watched) == []


@pytest.mark.parametrize(("source", "target"), [(A, B), (B, A)])
def test_one_way_vxlan_block_fails_over_in_three_seconds_and_back_in_five(source: HostIndex, target: HostIndex) -> None:
    watched = made()
    watched.perform(Block(source, target, FASTDP))
    watched.wait(3_100)
    assert transports(watched) == [SLEEVE, SLEEVE]
    assert choice(watched, A, B)[2] == "fastdp: no answer to probes"
    assert problems(watched) == [], "everybody reaches everybody through the sleeve"
    watched.perform(Unblock(source, target, FASTDP))
    watched.wait(5_000)
    assert transports(watched) == [FASTDP, FASTDP]
    assert problems(watched) == []


def test_short_link_stall_does_not_take_a_path_down() -> None:
    watched = made()
    watched.forget()
    watched.perform(Clog(A, B, 1_500))
    watched.wait(5_000)
    assert not watched.events(A, PathDown)
    assert not watched.events(B, PathDown)


def test_mtu_black_hole_causes_fallback_to_the_sleeve() -> None:
    watched = made()
    watched.perform(BlackHole(A, B, 1_000))
    watched.wait(4_000)
    assert transports(watched) == [SLEEVE, SLEEVE]


def test_transport_change_does_not_recompute_the_topology() -> None:
    watched = made(THREE)
    replica = watched.world.hosts[C].replica
    assert isinstance(replica, Replica)
    graph = replica.mesh.topology.graph
    watched.perform(Block(A, B, FASTDP))
    watched.wait(10_000)
    assert replica.mesh.topology.graph is graph
    a = watched.world.hosts[A].kernel.observe()
    assert sorted(item.by for item in a if isinstance(item, NextHop)) == [FASTDP, SLEEVE]
    assert any(item.sleeved for item in a if isinstance(item, BroadcastTree))
    assert problems(watched) == []


def test_hosts_with_all_transports_blocked_are_relayed_by_a_third() -> None:
    watched = made(THREE)
    for transport in (FASTDP, SLEEVE, STREAM):
        watched.perform(Block(A, B, transport))
    watched.wait(10_000)
    assert choice(watched, A, B)[:2] == ("pending", "")
    assert "sleeve: no answer to probes" in choice(watched, A, B)[2]
    assert problems(watched) == []
    for transport in (FASTDP, SLEEVE, STREAM):
        watched.perform(Unblock(A, B, transport))
    watched.wait(10_000)
    assert choice(watched, A, B) == ("established", FASTDP, "")


@pytest.mark.parametrize("ways", [((A, B),), ((B, A),), ((A, B), (B, A))])
def test_tcp_stream_carries_frames_until_udp_is_unblocked(
    ways: tuple[tuple[HostIndex, HostIndex], ...],
) -> None:
    watched = made(THREE)
    for source, target in ways:
        watched.perform(Block(source, target, FASTDP), Block(source, target, SLEEVE))
    watched.wait(10_000)
    assert transports(watched) == [STREAM, STREAM]
    assert choice(watched, A, B)[2] == "fastdp: no answer to probes; sleeve: no answer to probes"
    hops = [item for item in watched.world.hosts[A].kernel.observe() if isinstance(item, NextHop)]
    assert sorted((item.destination == item.via, item.by) for item in hops) == [(True, FASTDP), (True, SLEEVE)]
    assert problems(watched) == [], "hops by a stream and by VXLAN mix"
    for source, target in ways:
        watched.perform(Unblock(source, target, SLEEVE))
    watched.wait(2_000)
    assert transports(watched) == [SLEEVE, SLEEVE]
    for source, target in ways:
        watched.perform(Unblock(source, target, FASTDP))
    watched.wait(5_000)
    assert transports(watched) == [FASTDP, FASTDP]
    assert problems(watched) == []
    watched.wait(60_000)
    assert watched.events(A, PathDown)[-1].transport == STREAM, "who needs it no more lets it go"


def test_no_tcp_stream_is_opened_while_the_sleeve_works() -> None:
    watched = made()
    watched.perform(Block(A, B, FASTDP))
    watched.wait(60_000)
    assert STREAM not in [event.transport for event in watched.events(A, PathUp)]


def test_host_behind_a_nat_that_blocks_udp_uses_the_tcp_stream() -> None:
    watched = made(HIDDEN)
    watched.perform(Block(B, A, SLEEVE))
    watched.wait(10_000)
    assert transports(watched) == [STREAM, STREAM]
    assert problems(watched) == []


def test_host_behind_a_nat_uses_the_sleeve_and_survives_a_nat_restart() -> None:
    watched = made(HIDDEN)
    assert transports(watched) == [SLEEVE, SLEEVE]
    assert problems(watched) == []
    before = watched.events(A, PathUp)[-1].address
    watched.forget()
    watched.perform(RestartNat(B))
    watched.wait(500)
    assert watched.events(A, PathUp)[-1].address != before
    assert transports(watched) == [SLEEVE, SLEEVE]
    watched.wait(120_000)
    assert problems(watched) == []


def test_host_behind_a_nat_is_dialled_only_at_its_listening_port() -> None:
    watched = made((*HIDDEN, HostSpec("c", (A,))))
    targets = {entry.target: None for entry in watched.world.hosts[C].replica.mesh.dialler.dial_targets()}  # type: ignore[union-attr]  # the agent is running
    assert list(targets) == ["10.0.0.1", "10.0.0.1:6783", "192.0.0.2:6783"]
    assert problems(watched) == [], "who cannot be called is reached through who was called"


def test_sleeve_process_is_restarted_after_it_exits() -> None:
    watched = made(HIDDEN)
    watched.forget()
    watched.perform(EndSleeve(A))
    assert not [item for item in watched.world.hosts[A].kernel.observe() if isinstance(item, Tunnel)]
    watched.wait(5_000)
    assert transports(watched) == [SLEEVE, SLEEVE]
    assert problems(watched) == []


def test_fastdp_keeps_forwarding_while_an_agent_is_down() -> None:
    watched = made()
    watched.perform(Kill(B))
    for _ in range(20):
        watched.wait(500)
        assert watched.world.tunnels.carries_vxlan(A, B)
        hops = [item for item in watched.world.hosts[A].kernel.observe() if isinstance(item, NextHop)]
        assert [item.by for item in hops] == [FASTDP]
    watched.perform(Start(B))
    watched.wait(10_000)
    assert problems(watched) == []


def test_host_without_an_ip_range_relays_frames() -> None:
    ends = (A, C)
    hosts = (
        HostSpec("a", ring="seed", among=ends),
        HostSpec("b", (A, C), universe="none"),
        HostSpec("c", ring="seed", among=ends),
    )
    watched = Watched(hosts, walls=((A, C), (C, A)), allow=("two-rings",))
    watched.perform(Attach(A, "one"), Attach(C, "two"))
    watched.wait(15_000)
    assert len(watched.run.world.traffic.plugs(watched.world.hosts[A])) == 1
    assert problems(watched) == []


def seals(watched: Watched, host: HostIndex) -> list[EspPolicy]:
    return [item for item in watched.world.hosts[host].kernel.observe() if isinstance(item, EspPolicy)]


def keys(watched: Watched, host: HostIndex) -> list[EspAssociation]:
    return [item for item in watched.world.hosts[host].kernel.observe() if isinstance(item, EspAssociation)]


def test_vxlan_is_encrypted_with_esp_when_a_password_is_set() -> None:
    watched = made(ESP, password=True)
    assert transports(watched) == [FASTDP, FASTDP]
    out = watched.world.hosts[A].kernel.locks().out("10.0.0.2")
    assert isinstance(out, EspAssociation)
    assert problems(watched) == []


def test_password_forces_the_sleeve_unless_both_ends_have_esp_or_a_trusted_subnet() -> None:
    for hosts in (
        TWO,
        (replace(TWO[0], esp=True), TWO[1]),
        (replace(TWO[0], trusts=True), TWO[1]),
    ):
        watched = made(hosts, password=True)
        assert transports(watched) == [SLEEVE, SLEEVE]
        assert not watched.world.tunnels.carries_vxlan(A, B)
        assert not seals(watched, A)
        assert problems(watched) == []
    watched = made(tuple(replace(host, trusts=True) for host in TWO), password=True)
    assert transports(watched) == [FASTDP, FASTDP]


@pytest.mark.parametrize("what", ["rotation", "volume", "restart"])
def test_esp_rekeying_by_time_volume_or_restart_loses_no_frame(what: str) -> None:
    limit = {"rotate_bytes": LOAD_BYTES} if what == "volume" else {"rotate_ms": 30_000}
    watched = made(ESP, password=True, **limit)
    if what == "volume":
        # Wait, so that the agent next polls the kernel during the period in which frames are checked.
        watched.wait(35_000)
    before = keys(watched, A)
    if what == "restart":
        watched.perform(Kill(A))
        watched.wait(700)
        watched.perform(Start(A))
    for _ in range(30_000):
        watched.wait(1)
        assert watched.world.tunnels.carries_vxlan(A, B)
        assert watched.world.tunnels.carries_vxlan(B, A)
    watched.wait(10_000)
    after = keys(watched, A)
    assert len(after) == 2
    assert not [item for item in after if item in before]
    assert transports(watched) == [FASTDP, FASTDP]


def test_key_of_a_lost_security_association_is_never_reused() -> None:
    watched = made(ESP, password=True)
    for is_inbound in (True, False):
        lost = next(item for item in keys(watched, A) if item.is_inbound == is_inbound)
        watched.perform(LoseObject(A, " ".join(lost.key)))
        watched.wait(75_000)
        gone = (lost.session, lost.epoch, lost.from_dialler)
        now = [item for host in (A, B) for item in keys(watched, host)]
        assert gone not in [(item.session, item.epoch, item.from_dialler) for item in now]
        assert transports(watched) == [FASTDP, FASTDP]
        assert problems(watched) == []


def test_unencrypted_vxlan_with_a_password_violates_i11() -> None:
    watched = made(ESP, password=True)
    kernel = watched.world.hosts[A].kernel
    for item in kernel.observe():
        if isinstance(item, OverlayFirewall | EspPolicy):
            kernel.lose(item)
    with pytest.raises(Violation, match="I11: a sends unencrypted VXLAN to b"):
        watched.run.checks.snapshot()


@pytest.mark.parametrize("result", [Refused("no nftables", "load it"), RetryLater(100, "busy")])
def test_vxlan_port_is_not_created_while_the_overlay_firewall_cannot_be_installed(result: OpResult) -> None:
    watched = Watched(ESP, password=True)
    kernel = watched.world.hosts[A].kernel
    for item in kernel.observe():
        kernel.lose(item)
    watched.world.hosts[A].netlink.execute = (  # type: ignore[method-assign]  # fails for one kind of object
        lambda kernel, op: result if isinstance(op.object, OverlayFirewall) else kernel.execute(op)
    )
    watched.perform(Kill(A), Start(A))
    for _ in range(1_000):
        watched.wait(20)
        assert not any(isinstance(item, VxlanPort) for item in kernel.observe())
