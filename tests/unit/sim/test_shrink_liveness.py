"""Tests that a failure of liveness is shrunk with a short deadline, and confirmed with the real one."""

from dataclasses import dataclass, field

import pytest

from sim import HostSpec, Scenario, Step
from sim.actions import Attach, HostIndex
from sim.shrink_liveness import shrink_failure, violation_of

HOST = HostIndex(0)
STEPS = tuple(Step(1_000 * number, Attach(HOST, "c", label=f"n={number}")) for number in range(1, 9))
SCENARIO = Scenario("1", (HostSpec("a"),), "10.32.0.0/24", "seed", 10_000, STEPS)


@dataclass
class Network:
    """Fails with at least `broken` steps, and is merely slow with at least `slow`."""

    label: str
    broken: int
    slow: int
    deadlines: list[int | None] = field(default_factory=list)

    def __call__(self, scenario: Scenario, settle_us: int | None) -> str:
        self.deadlines.append(settle_us)
        is_late = len(scenario.steps) >= (self.broken if settle_us is None else self.slow)
        return f"{self.label}: the hosts differ after {settle_us}" if is_late else ""


@pytest.mark.parametrize("label", ["I8", "I49", "I50"])
def test_only_the_original_and_the_result_wait_for_the_real_deadline(label: str) -> None:
    network = Network(label, broken=2, slow=2)
    small = shrink_failure(SCENARIO, network)
    assert (len(small.scenario.steps), small.violation) == (2, f"{label}: the hosts differ after None")
    assert network.deadlines.count(None) == 2


def test_network_that_is_merely_slow_is_not_the_result() -> None:
    small = shrink_failure(SCENARIO, Network("I8", broken=3, slow=1))
    assert (len(small.scenario.steps), small.violation) == (3, "I8: the hosts differ after None")


def test_failure_of_safety_is_shrunk_with_the_real_deadline() -> None:
    network = Network("I2", broken=2, slow=1)
    assert len(shrink_failure(SCENARIO, network).scenario.steps) == 2
    assert not any(network.deadlines)


def test_deadline_reaches_the_run() -> None:
    scenario = Scenario("1", (HostSpec("a"), HostSpec("b", (HOST,))), "10.32.0.0/24", "seed", 1)
    assert violation_of(scenario, 1).startswith("I8")
    assert not violation_of(scenario, None)
