"""Tests what leads from a failed run to its cause: the last faults in its report, and a short file."""

import json
from dataclasses import replace

from sim.actions import Attach, Heal, HostIndex, Kill
from sim.run import play
from sim.scenario import HostSpec, Scenario, Step
from sim.scenario_file import dump, load

FIRST = HostIndex(0)
QUIET = Scenario("1", (HostSpec("a"), HostSpec("b", (FIRST,), esp=True)), "10.32.0.0/24", "seed", 0, kernels=False)


def test_violation_comes_with_the_last_five_steps_other_than_requests() -> None:
    steps = (*(Step(second * 1_000, Kill(FIRST)) for second in range(6)), Step(6_000, Attach(FIRST, "web")))
    passed = replace(play(QUIET), scenario=replace(QUIET, steps=steps))
    assert "earlier" not in str(passed)
    *_, before, first, _, _, _, last, verdict = str(replace(passed, violation="I8: late")).splitlines()
    assert before.startswith("proof")
    assert (first.partition(":")[0], last.partition(":")[0]) == ("earlier, at 1.0 s on a", "earlier, at 5.0 s on a")
    assert verdict == "VIOLATED: I8: late"


def test_file_without_defaults_is_the_same_scenario() -> None:
    scenario = replace(QUIET, until_ms=9, steps=(Step(1, Attach(FIRST, "web")), Step(2, Heal())))
    text = dump(scenario, omits_defaults=True)
    assert load(text) == scenario
    record = json.loads(text)
    assert list(record) == ["format", "seed", "hosts", "universe", "ring", "until_ms", "kernels", "steps"]
    assert record["hosts"] == [{"nickname": "a"}, {"nickname": "b", "targets": [0], "esp": True}]
    assert record["steps"][0] == {"at_ms": 1, "do": "attach", "host": 0, "container": "web"}
