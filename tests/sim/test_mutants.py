"""Mutation tests: the simulator detects injected bugs by the expected invariants. `make mutants` tries many more."""

from __future__ import annotations

import pytest

from tests.mutants.mutant import Edit, Mutant, mutants
from tests.mutants.trial import Broken, Control, attempt

SEEDS_MAX = 60
QUICK = (
    "publish-before-durable",
    "answer-before-durable",
    "patch-where-it-must-replace",
    "address-freed-while-on-interface",
    "take-over-on-own-view",
)
"""The listed mutants that are caught within a few seeds."""


@pytest.fixture(scope="module")
def control(tmp_path_factory: pytest.TempPathFactory) -> Control:
    return Control(tmp_path_factory.mktemp("control"))


@pytest.mark.parametrize("name", QUICK)
def test_mutant_is_caught_by_one_of_its_expected_invariants(name: str, control: Control) -> None:
    mutant = next(mutant for mutant in mutants() if mutant.name == name)
    verdict = attempt(mutant, control, SEEDS_MAX)
    assert verdict.kind in mutant.by, verdict


def test_seed_that_also_fails_without_the_mutant_does_not_count_as_catching_it(control: Control) -> None:
    mutant = next(mutant for mutant in mutants() if mutant.name == QUICK[0])
    before = attempt(mutant, control, SEEDS_MAX)
    control.found[mutant.profile, before.seed] = "I8: it is like this anyway", 0.0
    after = attempt(mutant, control, SEEDS_MAX)
    assert after.seed > before.seed
    assert after.kind in mutant.by
    survivor = attempt(mutant, control, before.seed + 1)
    assert (survivor.seed, survivor.violation, survivor.count) == (-1, "", before.seed + 1)


def test_mutant_that_fails_to_start_is_reported_by_name(control: Control) -> None:
    bad_import = Edit("core/types.py", "from __future__ import annotations", "import nothing")
    with pytest.raises(Broken, match=r"mutant nonsense: ended with status 1:(?s:.*)No module named 'nothing'"):
        attempt(Mutant("nonsense", "No such module.", (bad_import,), "none"), control, 1)
