"""Simulates a partition and a restart, and checks each kernel's anti-spoofing tables of MAC and host addresses."""

from core.kernel.anti_spoofing import AgentPortFirewall, ReservedMacs
from sim.actions import Attach, ExitContainer, Heal, Kill, RestartPluginContainer, Split, Start, StartPluginContainer
from sim.run import Run
from sim.scenario import Scenario, Step
from sim.world.names import address_of
from sim.world.packets import EVERYBODY, Frame, send
from tests.sim.rare import A, B, C, hosts


def test_anti_spoofing_tables_converge_after_a_partition_and_a_restart() -> None:
    actions = (
        Attach(A, "a"),
        Attach(B, "b"),
        Split((A,)),
        Attach(C, "c"),
        Kill(A),
        ExitContainer(B, "b"),
        Start(A),
        Heal(),
    )
    steps = tuple(Step(3_000 * number, action) for number, action in enumerate(actions, 1))
    run = Run(Scenario("guards", hosts(3), "10.32.0.0/24", "seed", 60_000, steps, all_objects=True))
    assert not run.play().violation
    machines = run.world.hosts
    macs = {plug.mac for host in machines for plug in host.kernel.tables().plugs.values()}
    assert len(macs) == 2
    for host in machines:
        objects = host.kernel.observe()
        reserved = {mac for item in objects if isinstance(item, ReservedMacs) for mac in item.macs}
        assert reserved == macs | {other.config.peer for other in machines}
        assert AgentPortFirewall(6783, tuple(map(address_of, range(3))), blocks_accounts=True) in objects


def test_non_ip_frames_stay_in_their_subnet_after_a_restart() -> None:
    subnets = {"red": "net:10.32.1.0/24", "green": "net:10.32.2.0/24", "plain": ""}
    attaches = (Attach(host, name, subnet) for host in (A, B) for name, subnet in subnets.items())
    steps = tuple(Step(3_000 * number, action) for number, action in enumerate((*attaches, Kill(A), Start(A)), 1))
    run = Run(Scenario("frames", hosts(2), "10.32.0.0/12", "seed", 40_000, steps, all_objects=True))
    assert not run.play().violation
    tables = [host.kernel.tables() for host in run.world.hosts]
    for sender, receiver in ((A, B), (B, A)):
        assert len(tables[sender].plugs) == len(subnets)
        for plug in tables[sender].plugs.values():
            frame = Frame(plug.mac, EVERYBODY, is_non_ip=True)
            trace = send(tables, sender, plug.ifindex, frame, lambda host, _: (1 - host, address_of(host)))
            assert list(trace.copies) == [(receiver, plug.endpoint)]


def test_mac_tables_stay_bounded_although_each_restart_brings_a_new_mac_address() -> None:
    actions = (StartPluginContainer(A, "web", network="shop"), *[RestartPluginContainer(A, "web")] * 30)
    steps = tuple(Step(3_000 + 1_000 * number, action) for number, action in enumerate(actions))
    run = Run(Scenario("churn", hosts(2), "10.32.0.0/12", "seed", 40_000, steps, all_objects=True))
    report, machines = run.play(), run.world.hosts
    assert (report.violation, report.scenario.steps) == ("", steps)
    for host in machines:
        reserved = [mac for item in host.kernel.observe() if isinstance(item, ReservedMacs) for mac in item.macs]
        assert len(reserved) == len(machines) + 1
