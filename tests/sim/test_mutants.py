"""Mutation tests: the simulator detects injected bugs by the expected invariants. `make mutants` tries many more."""

from dataclasses import replace
from pathlib import Path

import pytest

from tests.mutants import __main__ as command
from tests.mutants.mutant import Edit, Mutant, mutants
from tests.mutants.trial import attempt

pytestmark = pytest.mark.nightly("many simulations")
SEEDS_MAX = 60
QUICK = (
    "publish-before-durable",
    "answer-though-not-saved",
    "networks-not-isolated",
    "address-freed-while-on-interface",
    "take-over-on-own-view",
)


def named(name: str) -> Mutant:
    return next(mutant for mutant in mutants() if mutant.name == name)


@pytest.mark.parametrize("name", QUICK)
def test_mutant_is_caught_by_one_of_its_expected_invariants(name: str) -> None:
    verdict = attempt(named(name), SEEDS_MAX)
    assert verdict.is_caught, verdict.text


def test_search_runs_only_on_request_and_saves_its_scenario(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Mutant, "scenario_file", tmp_path / "scenario.json")
    only = "--only=up-before-addresses"
    assert [command.main(args) for args in ([only], [only, f"--search={SEEDS_MAX}"], [only])] == [1, 0, 0]


def test_run_that_also_fails_without_the_mutant_does_not_count_as_catching_it(tmp_path: Path) -> None:
    (test := tmp_path / "test_broken.py").write_text("def test_broken(): assert False")
    verdict = attempt(replace(named(QUICK[0]), test=str(test), by=("AssertionError",)))
    assert not verdict.is_caught
    assert "also fails without the mutant" in verdict.text


@pytest.mark.parametrize("test", ["", "tests/sim/test_scenarios.py"])
def test_crash_in_the_simulator_does_not_count_as_a_violation_or_a_failed_assertion(test: str) -> None:
    typo = Edit("core/replica.py", "self.reconciler.work()", "self.no_such_field.work()")
    verdict = attempt(Mutant("typo", "A typing error.", (typo,), "none", by=("I2", "AssertionError"), test=test), 1)
    assert not verdict.is_caught
    assert "the failure is AttributeError" in verdict.text


def test_mutant_that_fails_to_start_is_reported_with_the_error() -> None:
    bad_import = Edit("core/replica.py", "import random\n", "import random\nimport nothing\n")
    verdict = attempt(Mutant("nonsense", "No such module.", (bad_import,), "none"), 1)
    assert not verdict.is_caught
    assert "No module named 'nothing'" in verdict.text
