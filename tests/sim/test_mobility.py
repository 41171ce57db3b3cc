"""Simulates IP addresses that move between hosts during partitions and crashes: each ends up on one container."""

import random
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from core.attach.gratuitous_arp import GratuitousArp
from core.types import address_of
from sim import actions
from sim.actions import HostIndex
from sim.run import Run, play
from sim.scenario import HostSpec, Scenario, Step
from sim.scenario_file import load
from sim.world.names import peer_name
from sim.world.tunnels import TRANSPORTS
from tests.sim.rare import A, B, build_scenario

pytestmark = pytest.mark.nightly("large or long simulations")
CLIENT_AND_TWO_HOLDERS = (
    (15_000, actions.Attach(A, "client")),
    (15_000, actions.Attach(B, "one")),
    (15_000, actions.Attach(B, "two")),
)
HOSTS = 4
ADDRESSES = ("10.2.1.7/24", "10.2.1.8/24")
FAULTS_START_MS, FAULTS_END_MS = 15_000, 150_000
STEP_MS = (50, 6_000)
MOVES = "weave-t300-address-moves-between-running-containers"
MOVES_WITH_LOSS = "weave-t300-address-moves-while-frames-get-lost"


def random_steps(entropy: random.Random) -> Iterator[Step]:
    """Yield random container starts and exits, partitions and crashes."""
    at_ms, serial = FAULTS_START_MS, 0
    running: list[tuple[HostIndex, str]] = []
    while at_ms < FAULTS_END_MS:
        host = HostIndex(entropy.randrange(HOSTS))
        draw = entropy.random()
        if draw < 0.45:
            serial += 1
            running.append((host, f"c{serial}"))
            yield Step(at_ms, actions.Attach(host, f"c{serial}", entropy.choice(ADDRESSES)))
        elif draw < 0.65 and running:
            yield Step(at_ms, actions.ExitContainer(*running.pop(entropy.randrange(len(running)))))
        elif draw < 0.8:
            yield Step(at_ms, actions.Split((host,)))
        elif draw < 0.9:
            yield Step(at_ms, actions.Heal())
        else:
            yield Step(at_ms, entropy.choice((actions.Kill, actions.CutPower))(host))
            at_ms += entropy.randint(*STEP_MS)
            yield Step(at_ms, actions.Start(host))
        at_ms += entropy.randint(*STEP_MS)


@pytest.mark.parametrize("seed", range(12))
def test_address_assigned_on_several_hosts_ends_up_on_one_despite_faults(seed: int) -> None:
    indexes = range(HOSTS)
    hosts = tuple(HostSpec(f"h{index}", tuple(HostIndex(o) for o in indexes if o != index)) for index in indexes)
    steps = tuple(random_steps(random.Random(seed)))
    steps = tuple(step for step in steps if step.at_ms < FAULTS_END_MS + 1000)
    report = play(Scenario(f"mobility/{seed}", hosts, "10.32.0.0/24", "seed", FAULTS_END_MS + 1000, steps))
    assert not report.violation
    assert sum(isinstance(step.action, actions.Attach) for step in report.scenario.steps) > 3


@pytest.mark.parametrize(("name", "disabled_method"), [(MOVES, "ops_done"), (MOVES_WITH_LOSS, "_plan_round")])
def test_moved_address_without_gratuitous_arp_violates_i14(
    name: str, disabled_method: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    scenario = load((Path(__file__).parent / "scenarios" / f"{name}.json").read_text("utf-8"))
    assert not play(scenario).violation
    monkeypatch.setattr(GratuitousArp, disabled_method, lambda *_: None)
    assert play(scenario).violation.startswith("I14: ")


@pytest.mark.parametrize("new_host", [A, B])
def test_policies_follow_a_moved_address_to_its_new_container(new_host: HostIndex) -> None:
    scenario = build_scenario(
        2,
        100,
        (4_000, actions.ApplyPolicy(A, 1, 1)),
        (5_000, actions.Attach(A, "c1", ADDRESSES[0])),
        (10_000, actions.Split((A,))),
        (11_000, actions.Attach(new_host, "c2", ADDRESSES[0])),
        (40_000, actions.Heal()),
    )
    run = Run(scenario)
    assert not run.play().violation
    for host in run.world.hosts:
        assert host.replica.policy.tables.holder(address_of("10.2.1.7")) == (peer_name(new_host), "c2")


def test_an_address_that_moved_during_a_partition_is_announced_after_a_restart() -> None:
    scenario = build_scenario(
        2,
        70,
        *CLIENT_AND_TWO_HOLDERS,
        (20_000, actions.Move(B, "one", "10.2.1.1/24")),
        (30_000, actions.Split((A,))),
        (31_000, actions.Move(B, "two", "10.2.1.1/24")),
        (32_000, actions.Kill(B)),
        (32_100, actions.Start(B)),
        (37_000, actions.Heal()),
    )
    assert not play(scenario).violation


def test_an_address_that_moved_unheard_is_announced_after_the_loss_of_the_journal() -> None:
    scenario = build_scenario(
        2,
        70,
        *CLIENT_AND_TWO_HOLDERS,
        (20_000, actions.Move(B, "one", "10.2.1.1/24")),
        *((30_000, actions.Block(B, A, transport)) for transport in TRANSPORTS),
        (31_000, actions.Move(B, "two", "10.2.1.1/24")),
        (33_000, actions.Wipe(B)),
        *((34_000, actions.Unblock(B, A, transport)) for transport in TRANSPORTS),
        (35_000, actions.Start(B)),
    )
    report = play(scenario)
    assert not report.violation
    assert report.scenario.steps == scenario.steps


def test_neighbour_cache_is_corrected_after_an_undetected_path_failure() -> None:
    scenario = build_scenario(
        2,
        70,
        *CLIENT_AND_TWO_HOLDERS,
        (35_000, actions.Move(B, "one", "10.2.1.1/24")),
        (40_000, actions.StallLink(B, A, 5_000)),
        (40_100, actions.Move(B, "two", "10.2.1.1/24")),
    )
    # A TCP stream counts as down only after about ten seconds.
    run = Run(replace(scenario, tcp_only=((A, B), (B, A))))
    client, holder = run.world.hosts

    def is_correct_at(at_ms: int) -> bool:
        run.until(at_ms)
        sender = client.kernel.tables().plug_of(("client", "ethwe"))
        target = holder.kernel.tables().plug_of(("two", "ethwe"))
        return run.world.traffic.neighbours.look_up(client, sender, "10.2.1.1") == target.mac

    assert not is_correct_at(46_000)
    assert is_correct_at(47_500)


def test_a_container_that_has_lost_an_address_to_another_gets_further_ones() -> None:
    scenario = build_scenario(
        2,
        70,
        (15_000, actions.Attach(A, "one", ADDRESSES[0])),
        (18_000, actions.Split((A,))),
        (30_000, actions.Attach(B, "two", ADDRESSES[0])),
        (35_000, actions.Heal()),
        (65_000, actions.Move(A, "one", ADDRESSES[1])),
    )
    run = Run(scenario)
    report = run.play()
    assert (report.violation, report.skipped) == ("", ())
    assert run.world.hosts[A].kernel.addresses_of(("one", "ethwe")) == (ADDRESSES[1],)
