"""Tests that a mistake in a scenario raises an error that names its place and the valid values."""

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest

from sim import Expectation, HostSpec, Scenario, ScenarioError, Step, cli, dump, load, play, show
from sim.actions import Attach, Block, Cut, Detach, Heal, Reinstall, Split
from sim.mistakes import ScenarioWarning

WEB = Step(100, Attach("ann", "web"))
SCENARIO = Scenario("1", (HostSpec("ann"), HostSpec("bob", ("ann",))), "10.32.0.0/24", "seed", 1_000, (WEB,))
HOSTS = r"expected a host from 0 to 1 or a nickname \(ann, bob\)"


@pytest.mark.parametrize(
    ("step", "message"),
    [
        (Step(200, Cut(0, 7)), rf"\.target': {HOSTS}, found 7"),
        (Step(200, Split(("eve",))), rf"\.side\[0\]': {HOSTS}, found 'eve'"),
        (Step(200, Attach(-1, "db")), rf"\.host': {HOSTS}, found -1"),
        (Step(200, Split("bob")), r"\.side': expected a list"),
        (Step(200, Split(("ann", "bob"))), "expected some but not all of ann, bob"),
        (Step(200, Cut("ann", 0)), "expected a host other than the source"),
        (Step(200, Block(0, 1, "vxlan")), "expected one of fastdp, sleeve, stream, found 'vxlan'"),
        (Step(200, Detach("ann", "wbe")), r"earlier step on that host \(web\), found 'wbe'"),
        (Step(200, Detach("bob", "web")), r"earlier step on that host \(there is none\)"),
        (Step(200, Attach("bob", "db", "10.2.0.300/24")), r"\.address' \(Attach\)"),
        (Step(200, Reinstall("bob")), "add 'two-rings'"),
        (Step(200, Heal), "expected a step such as"),
        (Step(0.5, Heal()), "expected an integer"),
        (Step(1_000, Heal()), "expected a time before until_ms"),
    ],
)
def test_mistake_in_a_step_names_the_step_and_the_valid_values(step: Step, message: str) -> None:
    for run in (play, show):
        with pytest.raises(ScenarioError, match=rf"^field 'steps\[1\].*{message}"):
            run(replace(SCENARIO, steps=(WEB, step)))


@pytest.mark.parametrize(
    ("expectation", "message"),
    [
        (Expectation(500, ("ann",), "dns", "web..."), "expected one of alarms, "),
        (Expectation(500, (), "names", "web..."), "expected at least one host"),
        (Expectation(500, ("ann",), "reaches", "web -> bd", never=True), "containers web, found 'bd'"),
        (Expectation(500, ("bob",), "reaches", "web -> ...", never=True), "there is none, found 'web'"),
        (Expectation(500, ("ann",), "reaches", "web", never=True), "expected 'CONTAINER -> CONTAINER'"),
        (Expectation(500, ("ann",), "reaches", "web -> web", never=True), "two different containers"),
        (Expectation(500, ("ann",), "names", "web.weave.local", never=True), "can never match .*NAME ADDRESSES"),
        (Expectation(500, ("ann",), "names", "wbe.weave.local...", never=True), "can never match"),
        (Expectation(500, ("ann",), "connections", "bob"), "can never match .*HOST STATE DETAILS"),
    ],
)
def test_expectation_that_cannot_fail_is_a_mistake(expectation: Expectation, message: str) -> None:
    with pytest.raises(ScenarioError, match=rf"^field 'expect\[0\].*{message}"):
        play(replace(SCENARIO, expect=(expectation,)))


def test_nicknames_stand_for_indices_in_scripts_and_files() -> None:
    by_index = replace(SCENARIO, hosts=(HostSpec("ann"), HostSpec("bob", (0,))), steps=(Step(100, Attach(0, "web")),))
    assert play(SCENARIO).scenario == load(dump(SCENARIO)) == by_index


def test_file_may_have_steps_that_never_apply() -> None:
    report = play(load(dump(replace(SCENARIO, steps=(Step(100, Detach(0, "web")),)))))
    assert (report.violation, len(report.skipped)) == ("", 1)


def test_script_may_pass_equivalent_python_values() -> None:
    plain = replace(SCENARIO, steps=(WEB, Step(200, Split((1,)))))
    hosts = [HostSpec("ann", fastdp=1), HostSpec("bob", {"ann": None}.keys())]
    loose = replace(plain, seed=1, hosts=hosts, until_ms=1e3, steps=[WEB, Step(0.2 * 1000, Split({1}))])
    assert play(loose) == play(plain)


def test_expectation_that_cannot_match_is_a_warning_in_a_file(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    path = tmp_path / "scenario.json"
    path.write_text(dump(replace(SCENARIO, expect=(Expectation(500, ("ann",), "connections", "bob", never=True),))))
    with pytest.warns(ScenarioWarning) as caught:
        assert not play(load(path.read_text())).violation
    assert "'bob' can never match" in str(caught[0].message)
    assert cli.main(["replay", str(path)]) == 0
    assert capsys.readouterr().err.startswith(f"weave sim: warning: {path}: field 'expect[0].shows': 'bob' can never")


def partitioned(pattern: str) -> Scenario:
    """Return a scenario that forbids a problem while bob reports that ann is unreachable, and why."""
    expectation = Expectation(99_000, ("bob",), "problems", pattern, never=True)
    return replace(SCENARIO, until_ms=100_000, steps=(Step(2_000, Split(("bob",))),), expect=(expectation,))


@pytest.mark.parametrize("run", [play, show])
def test_never_pattern_that_matches_the_start_of_a_line_warns_the_script(run: Callable[[Scenario], object]) -> None:
    advice = r"bob shows 'ann is unreachable.+ write 'ann is unreachable\.\.\.'"
    with pytest.warns(ScenarioWarning, match=advice) as caught:
        run(partitioned("ann is unreachable"))
    assert [warning.filename for warning in caught] == [__file__]


@pytest.mark.filterwarnings("error")
@pytest.mark.parametrize("run", [play, show])
def test_warning_about_a_never_pattern_does_not_fail_a_script_that_turns_warnings_into_errors(
    run: Callable[[Scenario], object], capsys: pytest.CaptureFixture[str]
) -> None:
    run(partitioned("ann is unreachable"))
    assert "write 'ann is unreachable...'" in capsys.readouterr().err


@pytest.mark.parametrize("verb", ["replay", "timeline"])
def test_never_pattern_that_matches_the_start_of_a_line_is_a_warning_of_the_command(
    verb: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    path = tmp_path / "scenario.json"
    path.write_text(dump(partitioned("ann is unreachable")))
    assert cli.main([verb, str(path)]) == 0
    [warning] = capsys.readouterr().err.splitlines()
    assert warning.startswith(f"weave sim: warning: {path}: field 'expect[0].shows': 'ann is unreachable' with never")


def test_advice_for_a_never_pattern_makes_the_expectation_fail() -> None:
    assert "must not show" in play(partitioned("ann is unreachable...")).violation


def test_never_pattern_that_starts_no_line_or_only_another_name_is_no_warning() -> None:
    steps = (WEB, Step(100, Attach("ann", "db2")), Step(900, Attach("ann", "db")))
    expect = (
        Expectation(800, ("ann",), "reaches", "web -> db2"),
        Expectation(800, ("ann",), "reaches", "web -> db", never=True),
        Expectation(800, ("ann",), "answers", "no attach web: ...", never=True),
        Expectation(800, ("ann",), "answers", "", never=True),
    )
    report = play(replace(SCENARIO, steps=steps, expect=expect))
    assert (report.violation, report.warnings) == ("", ())


def test_failure_names_the_hosts_without_targets_only_if_they_are_separate() -> None:
    apart = replace(SCENARIO, hosts=(HostSpec("ann"), HostSpec("bob")))
    unmet = (Expectation(500, ("ann",), "terminations", "7"),)
    assert play(apart).violation.startswith("I8: ann, bob have no targets")
    assert "ann, bob have no targets" in play(replace(apart, expect=unmet)).violation
    assert play(replace(SCENARIO, expect=unmet)).violation.endswith("and shows '0'")
