"""Tests the summary report of a simulation run."""

import re
from dataclasses import replace
from unittest.mock import patch

from core.context import Context
from core.effects import Answer, Ok
from core.types import RequestId
from sim.actions import AllocateAddresses, Attach, CutPower, Detach, FillDisk, HostIndex, Start
from sim.run import play
from sim.scenario import HostSpec, Scenario, Step

REPORT = play(Scenario("1", (HostSpec("a"),), "10.32.0.0/24", "seed", 1_000))


def test_report_shows_the_run_size_trace_hash_and_result() -> None:
    lines = str(REPORT).splitlines()
    assert lines[0].startswith("hosts: 1, steps: 0, ")
    assert lines[1:] == [f"proof {REPORT.proof}", "all invariants hold"]


def test_report_shows_the_violation_as_text_and_as_escaped_html() -> None:
    broken = replace(REPORT, violation="I2: <twice>")
    assert str(broken).endswith("\nVIOLATED: I2: <twice>")
    assert broken._repr_html_().startswith("<pre>hosts: 1")
    assert broken._repr_html_().endswith("VIOLATED: I2: &lt;twice&gt;</pre>")


def test_report_names_refused_and_skipped_steps() -> None:
    host = HostIndex(0)
    actions = {100: Detach(host, "wbe"), 200: FillDisk(host), 300: Attach(host, "mail"), 1_000: Attach(host, "late")}
    report = play(replace(REPORT.scenario, steps=tuple(Step(*item) for item in actions.items())))
    typo, late, refusal = str(report).splitlines()[2:-1]
    assert typo == "skipped at 0.1 s on a: detach wbe (a has no container wbe)"
    assert late == "skipped at 1.0 s on a: attach late (faults end before its time)"
    assert re.fullmatch(r"refused at 0\.3\d* s on a: attach mail: .*no space left.*", refusal)


def test_step_that_immediately_violates_an_invariant_is_recorded_for_replay() -> None:
    def answered_at_once(self: Context, request: RequestId, text: str = "") -> None:
        self.emit(Answer(request, Ok(text)))

    host = HostIndex(0)
    steps = (
        Step(500, AllocateAddresses(host, ("c1",))),
        Step(500, CutPower(host)),
        Step(600, Start(host)),
        Step(800, AllocateAddresses(host, ("c2",))),
    )
    scenario = Scenario("1", (HostSpec("a"),), "10.32.0.0/24", "seed", 1_000, steps, kernels=False)
    with patch.object(Context, "answer", answered_at_once):
        broken = play(scenario)
        assert broken.violation.startswith("I2: 10.32.0.1 was allocated to c2")
        assert broken.scenario.steps == steps
        assert play(broken.scenario).proof == broken.proof
