"""Tests the argument handling of `weave lab`: invalid arguments are reported, and only the selected lab is affected."""

from __future__ import annotations

from pathlib import Path

import pytest

from adapters.command.lab import command as lab_command
from adapters.command.lab import kernel as lab_kernel
from adapters.command.lab.file import LabError


@pytest.mark.parametrize("name", ["", ".", "..", "../bystander", "a/b", "-x"])
def test_only_a_labs_own_files_are_removed(name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """An empty name once stood for the directory of all labs, and `..` for what is around it."""
    labs = tmp_path / "labs"
    for other in (labs / "other", labs / "a" / "b", labs / "-x", tmp_path / "bystander"):
        other.mkdir(parents=True)
    monkeypatch.setattr(lab_kernel, "LABS_DIRECTORY", labs)
    monkeypatch.setattr(lab_kernel, "NETNS_DIRECTORY", tmp_path / "none")
    before = sorted(tmp_path.rglob("*"))
    with pytest.raises(LabError, match="is not a valid lab name"):
        lab_kernel.remove(name)
    assert sorted(tmp_path.rglob("*")) == before


@pytest.fixture
def two_labs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Labs `one` and `two` are up, as far as names tell; nothing is in them."""
    for name in ("wnlab-one-A.a1", "wnlab-two-B.b1"):
        (tmp_path / name).touch()
    monkeypatch.setattr(lab_kernel, "NETNS_DIRECTORY", tmp_path)
    monkeypatch.setattr(lab_command, "require_root", lambda: None)
    monkeypatch.delenv("WEAVE_LAB", raising=False)


@pytest.mark.usefixtures("two_labs")
def test_every_verb_heeds_which_lab_is_meant(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    removed: list[str] = []
    monkeypatch.setattr(lab_command, "remove", removed.append)
    assert lab_command.main(["--lab", "two", "status"]) == 0
    assert capsys.readouterr().out == "    container B.b1\n"
    assert lab_command.main(["--lab", "two", "down"]) == 0
    assert lab_command.main(["down", "one"]) == 0
    assert removed == ["two", "one"]
    assert lab_command.main(["down"]) == 1
    assert capsys.readouterr().err == "weave lab: several labs are up (one, two); name one: weave lab --lab NAME …\n"
    assert removed == ["two", "one"]


@pytest.mark.usefixtures("two_labs")
@pytest.mark.parametrize("words", [["--", "ls", "-l", "--", "x"], ["ls", "-l", "--", "x"]])
def test_a_command_needs_no_dashes_before_it(words: list[str], monkeypatch: pytest.MonkeyPatch) -> None:
    run: list[tuple[str, ...]] = []
    monkeypatch.setattr(lab_command.os, "execvpe", lambda _program, words, _environment: run.append(words))
    lab_command.main(["--lab", "one", "exec", "A.a1", *words])
    assert [words[-4:] for words in run] == [("ls", "-l", "--", "x")]


@pytest.mark.usefixtures("two_labs")
def test_a_lab_comes_up_under_the_name_that_is_asked_for(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    made: list[str] = []
    monkeypatch.setattr("adapters.command.lab.command.Lab.up", lambda self: made.append(self.file.name))
    monkeypatch.setattr(lab_command, "remove", made.append)
    file = tmp_path / "lab.toml"
    file.write_text('[lab]\nname = "one"\n[[host]]\nname = "A"\n')
    # Within a lab, where this is set, another one keeps its own name.
    monkeypatch.setenv("WEAVE_LAB", "two")
    assert lab_command.main(["--lab", "three", "up", str(file)]) == 0
    assert lab_command.main(["up", str(file)]) == 0
    assert lab_command.main(["--lab", "three", "down", str(file)]) == 0
    assert made == ["three", "one", "three"]
    assert lab_command.main(["--lab", "a b", "up", str(file)]) == 1
    assert "--lab: name is 'a b'; it must be letters" in capsys.readouterr().err
