"""Tests that traffic and container starts continue while relays, paths and other hosts fail."""

from dataclasses import replace

import pytest

from sim.actions import Action, Attach, Cut, CutPower, HostIndex, Kill, Reset, ShutDown, Start
from sim.checks.expectations import lines_of
from sim.run import Run
from sim.scenario import HostSpec, Scenario, Step

pytestmark = pytest.mark.system
A, B, RELAY, SPARE = map(HostIndex, range(4))
HOSTS = (
    HostSpec("a", (RELAY, SPARE)),
    HostSpec("b", (A, RELAY, SPARE)),
    HostSpec("relay"),
    HostSpec("spare", (RELAY,)),
)
FAULT_MS, PING_MS = 12_000, 250
SCENARIO = Scenario(
    "1",
    HOSTS,
    "10.32.0.0/24",
    "seed",
    until_ms=60_000,
    steps=tuple(Step(1_000, Attach(HostIndex(index), f"c{index}")) for index in range(len(HOSTS))),
    walls=((A, B), (B, A)),
)
ONLY_RELAY = replace(SCENARIO, walls=(*SCENARIO.walls, (B, SPARE), (SPARE, B)))


def last_loss_ms(scenario: Scenario, *steps: tuple[int, Action], pair: str = "c0 -> c1") -> int:
    """Apply steps at times after `FAULT_MS`, and return when the last ping from host a was lost; -1 if none was."""
    run = Run(replace(scenario, steps=(*scenario.steps, *(Step(FAULT_MS + at_ms, it) for at_ms, it in steps))))
    last_ms = -1
    for at_ms in range(0, 40_000, PING_MS):
        run.until(FAULT_MS + at_ms)
        if pair not in lines_of(run.simulation, run.world.hosts[A], "reaches"):
            last_ms = at_ms
    return last_ms


@pytest.mark.parametrize(
    "steps",
    [[(0, ShutDown(RELAY))], [(0, Kill(RELAY)), (2_000, CutPower(RELAY))], [(0, CutPower(RELAY))]],
    ids=["shutdown", "kill", "power"],
)
def test_traffic_takes_another_relay_within_ten_seconds(steps: list[tuple[int, Action]]) -> None:
    assert 0 <= last_loss_ms(SCENARIO, *steps) < 10_000


@pytest.mark.parametrize(("scenario", "down_ms"), [(SCENARIO, 2_000), (SCENARIO, 20_000), (ONLY_RELAY, 20_000)])
@pytest.mark.parametrize("pair", ["c0 -> c1", "c0 -> c2"])
def test_restart_of_a_relays_agent_loses_no_ping(scenario: Scenario, down_ms: int, pair: str) -> None:
    assert last_loss_ms(scenario, (100, Kill(RELAY)), (down_ms, Start(RELAY)), pair=pair) == -1


def test_relay_that_is_bypassed_keeps_its_names() -> None:
    run = Run(replace(SCENARIO, steps=(*SCENARIO.steps, Step(FAULT_MS, Kill(RELAY)))))
    run.until(FAULT_MS + 45_000)
    assert run.world.marks["sessions.held-link-bypassed"]
    assert all("c2.weave.local." in run.world.hosts[index].served for index in (A, B, SPARE))


def test_detour_avoids_a_host_without_an_agent() -> None:
    steps = (0, Kill(RELAY)), (5_000, Cut(A, B)), (5_000, Cut(B, A))
    assert 5_000 <= last_loss_ms(replace(SCENARIO, walls=()), *steps) < 15_000


def test_held_link_is_bypassed_if_its_path_fails_as_its_connection_closes() -> None:
    steps = (0, Reset(A, B)), (0, Cut(A, B)), (0, Cut(B, A))
    assert 0 <= last_loss_ms(replace(SCENARIO, walls=()), *steps) < 20_000


def test_hosts_that_reboot_together_do_not_wait_for_a_relay_that_stays_down() -> None:
    outage = [(0, CutPower(host)) for host in (A, B, RELAY)]
    boot = [(1_000, Start(A)), (1_000, Start(B)), (3_000, Attach(A, "web")), (3_000, Attach(B, "db"))]
    assert last_loss_ms(SCENARIO, *outage, *boot, pair="web -> db") < 25_000
