"""Tests the argument handling of `weave lab`: invalid arguments are reported, and only the selected lab is affected."""

import signal
from pathlib import Path

import pytest

from adapters.tools.lab import command as lab_command
from adapters.tools.lab import kernel as lab_kernel
from adapters.tools.lab.file import LabError, LabFile


@pytest.mark.parametrize("name", ["", ".", "..", "../bystander", "a/b", "-x"])
def test_invalid_lab_name_is_rejected_and_removes_nothing(
    name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An empty name once resolved to the directory of all labs, and `..` to its parent."""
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
    """Create empty namespace files, so that the labs `one` and `two` appear to be up."""
    for name in ("wnlab-one-A.a1", "wnlab-two-B.b1"):
        (tmp_path / name).touch()
    monkeypatch.setattr(lab_kernel, "NETNS_DIRECTORY", tmp_path)
    monkeypatch.setattr(lab_command, "require_root", lambda: None)
    monkeypatch.delenv("WEAVE_LAB", raising=False)


@pytest.mark.usefixtures("two_labs")
def test_status_and_down_act_only_on_the_selected_lab(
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
@pytest.mark.parametrize("args", [["--", "ls", "-l", "--", "x"], ["ls", "-l", "--", "x"]])
def test_double_dash_before_the_exec_command_is_optional(args: list[str], monkeypatch: pytest.MonkeyPatch) -> None:
    executed: list[tuple[str, ...]] = []
    monkeypatch.setattr(lab_command.os, "execvpe", lambda _program, args, _environment: executed.append(args))
    try:
        lab_command.main(["--lab", "one", "exec", "A.a1", *args])
    finally:
        # This process was not replaced, so a later test's write to a closed socket would kill it.
        inherited = signal.signal(signal.SIGPIPE, signal.SIG_IGN)
    assert inherited == signal.SIG_DFL
    assert [args[-4:] for args in executed] == [("ls", "-l", "--", "x")]


@pytest.mark.usefixtures("two_labs")
def test_lab_option_overrides_the_name_in_the_lab_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    lab_names: list[str] = []
    monkeypatch.setattr("adapters.tools.lab.command.Lab.up", lambda self, *_, **__: lab_names.append(self.file.name))
    monkeypatch.setattr(lab_command, "remove", lab_names.append)
    file = tmp_path / "lab.toml"
    file.write_text('[lab]\nname = "one"\n[[host]]\nname = "A"\n')
    # WEAVE_LAB is set inside a lab; a lab that is started from there still keeps its own name.
    monkeypatch.setenv("WEAVE_LAB", "two")
    assert lab_command.main(["--lab", "three", "up", str(file)]) == 0
    assert lab_command.main(["up", str(file)]) == 0
    assert lab_command.main(["--lab", "three", "down", str(file)]) == 0
    assert lab_names == ["three", "one", "three"]
    assert lab_command.main(["--lab", "a b", "up", str(file)]) == 1
    assert "--lab: name is 'a b'; it must be letters" in capsys.readouterr().err


def test_named_hosts_are_all_linked(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
    files: list[LabFile] = []
    monkeypatch.setattr(lab_command.Lab, "up", lambda self, *_, **__: files.append(self.file))
    assert lab_command.main(["up", "--docker", "a", "b", "c"]) == 0
    assert [link.a + link.b for link in files[0].links] == ["ab", "ac", "bc"]
    assert files[0].docker
    for args, message in ((["a", 'b"'], "not a valid host name"), (["a", "a"], "twice"), (["no.toml"], "lab file")):
        assert lab_command.main(["up", *args]) == 1
        assert message in capsys.readouterr().err


def test_down_finds_the_data_that_a_reboot_has_left(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("NETNS_DIRECTORY", "LABS_DIRECTORY", "DISKS_DIRECTORY", "CGROUPS_DIRECTORY"):
        monkeypatch.setattr(lab_kernel, name, tmp_path / name)
    monkeypatch.setattr("adapters.tools.lab.hosts.require_root", lambda: None)
    monkeypatch.delenv("WEAVE_LAB", raising=False)
    (lab_kernel.disk("old") / "A").mkdir(parents=True)
    assert lab_command.main(["down"]) == 0
    assert not lab_kernel.disk("old").exists()
