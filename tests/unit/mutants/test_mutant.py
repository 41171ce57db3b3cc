"""Checks that every mutant in the mutation-testing lists still applies to the source and yields valid Python."""

import ast
from pathlib import Path

import pytest

from sim.run import PROFILES
from tests.mutants.mutant import LISTS, ROOT, Edit, Mutant, Outdated, changed, mutants


@pytest.mark.parametrize("mutant", mutants(), ids=lambda mutant: mutant.name)
def test_mutant_still_applies_to_the_source_and_yields_valid_python(mutant: Mutant) -> None:
    for path, text in changed(mutant):
        assert path.startswith(("core/", "crdt/", "datapath/", "adapters/"))
        ast.parse(text, path)


def test_every_mutant_has_an_existing_test_or_a_scenario_and_no_scenario_is_left_over() -> None:
    for mutant in mutants():
        assert mutant.profile in PROFILES
        if mutant.test:
            file, _, test = mutant.test.partition("[")[0].partition("::")
            assert f"def {test}(" in (ROOT / file).read_text("utf-8"), mutant.name
    assert {mutant.scenario_file for mutant in mutants() if not mutant.test} == set(LISTS.glob("scenarios/*"))


def test_no_two_mutants_are_identical() -> None:
    assert len({mutant.edits for mutant in mutants()}) == len(mutants())


@pytest.mark.parametrize(("old", "count"), [("quorum", 0), ("x = 1\n", 2)])
def test_edit_that_does_not_match_exactly_once_is_reported_with_its_location(
    tmp_path: Path, old: str, count: int
) -> None:
    (tmp_path / "core").mkdir()
    (tmp_path / "core" / "a.py").write_text("x = 1\nx = 1\n")
    mutant = Mutant("off-by-one", "One too many.", (Edit("core/a.py", old, ""),), "ring")
    with pytest.raises(Outdated, match=f"off-by-one: its old text occurs {count} times in core/a.py.*ring.toml"):
        list(changed(mutant, tmp_path))


@pytest.mark.parametrize(
    ("entry", "complaint"),
    [
        ('name = "a"\nmistake = "Oh."\nby = ["I1"]\n', "a needs an edit"),
        (
            'name = "a"\nmistake = "Oh."\n[[mutant.edit]]\nfile = "f"\nold = "o"\nnew = "n"\n',
            "the invariants or the test",
        ),
        ('name = "a"\nmistake = "Oh."\ncolour = 3\n', "unexpected keyword argument 'colour'"),
        ('mistake = "Oh."\n', "an entry without a name"),
        ('name = "a"\nmistake = "Oh."\n[[mutant.edit]]\nfile = "f"\n', "missing 2 required"),
    ],
)
def test_malformed_mutant_entry_is_rejected_with_the_reason(tmp_path: Path, entry: str, complaint: str) -> None:
    (tmp_path / "odd.toml").write_text("[[mutant]]\n" + entry)
    with pytest.raises(Outdated, match=f"odd.toml: .*{complaint}"):
        mutants(tmp_path)


def test_duplicate_mutant_names_are_rejected(tmp_path: Path) -> None:
    entry = '[[mutant]]\nname = "a"\nmistake = "Oh."\nby = ["I1"]\n[[mutant.edit]]\nfile = "f"\nold = "o"\nnew = "n"\n'
    (tmp_path / "one.toml").write_text(entry)
    (tmp_path / "two.toml").write_text(entry)
    with pytest.raises(Outdated, match=r"two.toml: there are two mutants called a"):
        mutants(tmp_path)
