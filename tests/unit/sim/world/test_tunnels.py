"""Tests simulated tunnels: detecting which transports work, selecting one, and encrypting where required."""

from dataclasses import replace

import pytest

from core.events import KernelChanged, PathDown, PathUp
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
from core.kernel.scope import HOST_SCOPE
from core.mesh.transports.transport_selection import PROBER
from core.replica import Replica
from sim.actions import (
    Attach,
    BlackHole,
    Block,
    DeleteKernelObject,
    HostIndex,
    Kill,
    KillSleeve,
    RestartNat,
    StallLink,
    Start,
    Unblock,
)
from sim.expected.state import Violation
from sim.scenario import HostSpec
from sim.world.kernel import LOAD_BYTES
from tests.unit.sim.watched import THREE, TWO, A, B, C, SimulatedNetwork

BEHIND_NAT = (HostSpec("a"), HostSpec("b", (A,), behind_nat=True))
ESP = tuple(replace(host, esp=True) for host in TWO)


def choice(network: SimulatedNetwork, host: HostIndex, other: HostIndex) -> tuple[str, str, str]:
    """Return the state of a connection, its transport, and the reason for that choice."""
    replica = network.world.hosts[host].replica
    assert isinstance(replica, Replica)
    peer = network.world.hosts[other].config.peer
    line = next(line for line in replica.mesh.describe().connections if line.peer == peer)
    return line.state, str(dict(line.attributes).get("name", "")), line.why


def transports(network: SimulatedNetwork) -> list[str]:
    return [choice(network, A, B)[1], choice(network, B, A)[1]]


def connected_network(hosts: tuple[HostSpec, ...] = TWO, **fields: object) -> SimulatedNetwork:
    """Return connected hosts with one container each."""
    network = SimulatedNetwork(hosts, **fields)
    for index in range(len(hosts)):
        network.perform(Attach(HostIndex(index), f"c{index}"))
    network.wait(10_000)
    return network


def problems(network: SimulatedNetwork) -> list[str]:
    return network.run.checks.unfinished()


def test_fastdp_is_selected_when_vxlan_works() -> None:
    network = connected_network()
    assert choice(network, A, B) == ("established", FASTDP, "")
    assert [event.transport for event in network.events(A, PathUp)].count(SLEEVE) >= 1
    assert problems(network) == []


@pytest.mark.parametrize(("source", "target"), [(A, B), (B, A)])
def test_one_way_vxlan_block_fails_over_in_three_seconds_and_back_in_five(source: HostIndex, target: HostIndex) -> None:
    network = connected_network()
    network.perform(Block(source, target, FASTDP))
    network.wait(3_100)
    assert transports(network) == [SLEEVE, SLEEVE]
    assert choice(network, A, B)[2] == "fastdp: no answer to probes"
    assert problems(network) == [], "all containers are reachable through the sleeve"
    network.perform(Unblock(source, target, FASTDP))
    network.wait(5_000)
    assert transports(network) == [FASTDP, FASTDP]
    assert problems(network) == []


def test_short_link_stall_does_not_take_a_path_down() -> None:
    network = connected_network()
    network.clear_history()
    network.perform(StallLink(A, B, 1_500))
    network.wait(5_000)
    assert not network.events(A, PathDown)
    assert not network.events(B, PathDown)


def test_mtu_black_hole_causes_fallback_to_the_sleeve() -> None:
    network = connected_network()
    network.perform(BlackHole(A, B, 1_000))
    network.wait(4_000)
    assert transports(network) == [SLEEVE, SLEEVE]


def test_transport_change_does_not_recompute_the_topology() -> None:
    network = connected_network(THREE)
    replica = network.world.hosts[C].replica
    assert isinstance(replica, Replica)
    graph = replica.mesh.topology.graph
    network.perform(Block(A, B, FASTDP))
    network.wait(10_000)
    assert replica.mesh.topology.graph is graph
    objects = network.world.hosts[A].kernel.observe()
    assert sorted(item.by for item in objects if isinstance(item, NextHop)) == [FASTDP, SLEEVE]
    assert any(item.sleeved for item in objects if isinstance(item, BroadcastTree))
    assert problems(network) == []


def test_hosts_with_all_transports_blocked_are_relayed_by_a_third() -> None:
    network = connected_network(THREE)
    for transport in (FASTDP, SLEEVE, STREAM):
        network.perform(Block(A, B, transport))
    network.wait(10_000)
    assert choice(network, A, B)[:2] == ("pending", "")
    assert "sleeve: no answer to probes" in choice(network, A, B)[2]
    assert problems(network) == []
    for transport in (FASTDP, SLEEVE, STREAM):
        network.perform(Unblock(A, B, transport))
    network.wait(10_000)
    assert choice(network, A, B) == ("established", FASTDP, "")


@pytest.mark.parametrize("directions", [((A, B),), ((B, A),), ((A, B), (B, A))])
def test_tcp_stream_carries_frames_until_udp_is_unblocked(
    directions: tuple[tuple[HostIndex, HostIndex], ...],
) -> None:
    network = connected_network(THREE)
    for source, target in directions:
        network.perform(Block(source, target, FASTDP), Block(source, target, SLEEVE))
    network.wait(10_000)
    assert transports(network) == [STREAM, STREAM]
    assert choice(network, A, B)[2] == "fastdp: no answer to probes; sleeve: no answer to probes"
    hops = [item for item in network.world.hosts[A].kernel.observe() if isinstance(item, NextHop)]
    assert sorted((item.destination == item.via, item.by) for item in hops) == [(True, FASTDP), (True, SLEEVE)]
    assert problems(network) == [], "TCP stream hops and VXLAN hops can be mixed"
    for source, target in directions:
        network.perform(Unblock(source, target, SLEEVE))
    network.wait(2_000)
    assert transports(network) == [SLEEVE, SLEEVE]
    for source, target in directions:
        network.perform(Unblock(source, target, FASTDP))
    network.wait(5_000)
    assert transports(network) == [FASTDP, FASTDP]
    assert problems(network) == []
    network.wait(60_000)
    assert network.events(A, PathDown)[-1].transport == STREAM, "the unused TCP stream is closed"


def test_no_tcp_stream_is_opened_while_the_sleeve_works() -> None:
    network = connected_network()
    network.perform(Block(A, B, FASTDP))
    network.wait(60_000)
    assert STREAM not in [event.transport for event in network.events(A, PathUp)]


def test_host_behind_a_nat_that_blocks_udp_uses_the_tcp_stream() -> None:
    network = connected_network(BEHIND_NAT)
    network.perform(Block(B, A, SLEEVE))
    network.wait(10_000)
    assert transports(network) == [STREAM, STREAM]
    assert problems(network) == []


def test_host_behind_a_nat_uses_the_sleeve_and_survives_a_nat_restart() -> None:
    network = connected_network(BEHIND_NAT)
    assert transports(network) == [SLEEVE, SLEEVE]
    assert problems(network) == []
    before = network.events(A, PathUp)[-1].address
    network.clear_history()
    network.perform(RestartNat(B))
    network.wait(500)
    assert network.events(A, PathUp)[-1].address != before
    assert transports(network) == [SLEEVE, SLEEVE]
    network.wait(120_000)
    assert problems(network) == []


def test_host_behind_a_nat_is_dialled_only_at_its_listening_port() -> None:
    network = connected_network((*BEHIND_NAT, HostSpec("c", (A,))))
    targets = {entry.target: None for entry in network.world.hosts[C].replica.mesh.dialler.dial_targets()}  # type: ignore[union-attr]  # the agent is running
    assert list(targets) == ["10.0.0.1", "10.0.0.1:6783", "192.0.0.2:6783"]
    assert problems(network) == [], "the host behind the NAT is reached through the host it dialled"


def test_sleeve_process_is_restarted_after_it_exits() -> None:
    network = connected_network(BEHIND_NAT)
    network.clear_history()
    network.perform(KillSleeve(A))
    assert not [item for item in network.world.hosts[A].kernel.observe() if isinstance(item, Tunnel)]
    network.wait(5_000)
    assert transports(network) == [SLEEVE, SLEEVE]
    assert problems(network) == []


@pytest.mark.parametrize("is_mute", [False, True])
def test_exit_of_the_sleeve_process_is_reported_for_each_tunnel_and_then_as_a_kernel_change(*, is_mute: bool) -> None:
    network = connected_network(THREE)
    host = network.world.hosts[A]
    host.netlink.is_mute = is_mute
    reports = [PathDown(tunnel.session, PROBER, "the sleeve's process died") for tunnel in host.kernel.tunnels()]
    network.clear_history()
    network.perform(KillSleeve(A))
    network.wait(100)
    events = [event for event in network.events(A, object) if isinstance(event, PathDown | KernelChanged)]
    assert len(reports) == 2
    assert events[:3] == [*reports, KernelChanged(HOST_SCOPE)]


def test_fastdp_keeps_forwarding_while_an_agent_is_down() -> None:
    network = connected_network()
    network.perform(Kill(B))
    for _ in range(20):
        network.wait(500)
        assert network.world.tunnels.carries_vxlan(A, B)
        hops = [item for item in network.world.hosts[A].kernel.observe() if isinstance(item, NextHop)]
        assert [item.by for item in hops] == [FASTDP]
    network.perform(Start(B))
    network.wait(10_000)
    assert problems(network) == []


def test_host_without_an_ip_range_relays_frames() -> None:
    ends = (A, C)
    hosts = (
        HostSpec("a", ring="seed", among=ends),
        HostSpec("b", (A, C), universe="none"),
        HostSpec("c", ring="seed", among=ends),
    )
    network = SimulatedNetwork(hosts, walls=((A, C), (C, A)), allow=("two-rings",))
    network.perform(Attach(A, "one"), Attach(C, "two"))
    network.wait(15_000)
    assert len(network.run.world.traffic.plugs(network.world.hosts[A])) == 1
    assert problems(network) == []


def esp_policies(network: SimulatedNetwork, host: HostIndex) -> list[EspPolicy]:
    return [item for item in network.world.hosts[host].kernel.observe() if isinstance(item, EspPolicy)]


def associations(network: SimulatedNetwork, host: HostIndex) -> list[EspAssociation]:
    return [item for item in network.world.hosts[host].kernel.observe() if isinstance(item, EspAssociation)]


def test_vxlan_is_encrypted_with_esp_when_a_password_is_set() -> None:
    network = connected_network(ESP, password=True)
    assert transports(network) == [FASTDP, FASTDP]
    out = network.world.hosts[A].kernel.locks().out("10.0.0.2")
    assert isinstance(out, EspAssociation)
    assert problems(network) == []


def test_password_forces_the_sleeve_unless_both_ends_have_esp_or_a_trusted_subnet() -> None:
    for hosts in (
        TWO,
        (replace(TWO[0], esp=True), TWO[1]),
        (replace(TWO[0], trusts=True), TWO[1]),
    ):
        network = connected_network(hosts, password=True)
        assert transports(network) == [SLEEVE, SLEEVE]
        assert not network.world.tunnels.carries_vxlan(A, B)
        assert not esp_policies(network, A)
        assert problems(network) == []
    network = connected_network(tuple(replace(host, trusts=True) for host in TWO), password=True)
    assert transports(network) == [FASTDP, FASTDP]


@pytest.mark.parametrize("trigger", ["rotation", "volume", "restart"])
def test_esp_rekeying_by_time_volume_or_restart_loses_no_frame(trigger: str) -> None:
    limit = {"rotate_bytes": LOAD_BYTES} if trigger == "volume" else {"rotate_ms": 30_000}
    network = connected_network(ESP, password=True, **limit)
    if trigger == "volume":
        # Wait, so that the agent next polls the kernel during the period in which frames are checked.
        network.wait(35_000)
    before = associations(network, A)
    if trigger == "restart":
        network.perform(Kill(A))
        network.wait(700)
        network.perform(Start(A))
    for _ in range(30_000):
        network.wait(1)
        assert network.world.tunnels.carries_vxlan(A, B)
        assert network.world.tunnels.carries_vxlan(B, A)
    network.wait(10_000)
    after = associations(network, A)
    assert len(after) == 2
    assert not [item for item in after if item in before]
    assert transports(network) == [FASTDP, FASTDP]


def test_key_of_a_lost_security_association_is_never_reused() -> None:
    network = connected_network(ESP, password=True)
    for is_inbound in (True, False):
        lost = next(item for item in associations(network, A) if item.is_inbound == is_inbound)
        network.perform(DeleteKernelObject(A, " ".join(lost.key)))
        network.wait(75_000)
        lost_key = (lost.session, lost.epoch, lost.from_dialler)
        now = [item for host in (A, B) for item in associations(network, host)]
        assert lost_key not in [(item.session, item.epoch, item.from_dialler) for item in now]
        assert transports(network) == [FASTDP, FASTDP]
        assert problems(network) == []


def test_unencrypted_vxlan_with_a_password_violates_i11() -> None:
    network = connected_network(ESP, password=True)
    kernel = network.world.hosts[A].kernel
    for item in kernel.observe():
        if isinstance(item, OverlayFirewall | EspPolicy):
            kernel.lose(item)
    with pytest.raises(Violation, match="I11: a sends unencrypted VXLAN to b"):
        network.run.checks.snapshot()


@pytest.mark.parametrize("result", [Refused("no nftables", "load it"), RetryLater(100, "busy")])
def test_vxlan_port_is_not_created_while_the_overlay_firewall_cannot_be_installed(result: OpResult) -> None:
    network = SimulatedNetwork(ESP, password=True)
    kernel = network.world.hosts[A].kernel
    for item in kernel.observe():
        kernel.lose(item)
    network.world.hosts[A].netlink.execute = (  # type: ignore[method-assign]  # fails for one kind of object
        lambda kernel, op: result if isinstance(op.object, OverlayFirewall) else kernel.execute(op)
    )
    network.perform(Kill(A), Start(A))
    for _ in range(1_000):
        network.wait(20)
        assert not any(isinstance(item, VxlanPort) for item in kernel.observe())
