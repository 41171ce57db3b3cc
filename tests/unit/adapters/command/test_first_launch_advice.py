"""Tests that no advice on a host that was never launched starts a network without a password."""

import re
import sys
from pathlib import Path

import pytest

from adapters.agent.subcommands import setup
from adapters.agent.wiring import host
from adapters.command import bridge, cli
from adapters.command.launch.set_password import set_password
from adapters.shared import systemd_unit
from adapters.shared.command_line import Failure
from core.views.advice import ADVICE

OPEN_LAUNCH = re.compile("weave launch(?! --secure| --join| --help)")
VERBS = (
    *("status", "ls", "ps", "report", "version", "why db", "why web db:80", "dns-lookup db", "env", "config"),
    *("token", "invite", "lock", "connect host2", "forget host2", "rmpeer host2", "prime", "set --mtu=1300", "upgrade"),
    *("expose", "hide", "service ls", "policy ls", "bridge-type", "up", "join"),
)


@pytest.fixture(autouse=True)
def new_host(no_agent_or_docker: None, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("WEAVE_DATA_DIR", str(tmp_path / "data"))
    monkeypatch.setattr(systemd_unit, "MANAGER", tmp_path / "no-systemd")
    monkeypatch.setattr(bridge, "BRIDGE", "no-such-bridge")


@pytest.mark.parametrize("verb", VERBS)
def test_commands(verb: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    assert cli.main(verb.split()) in (0, 1)
    printed = "".join(capsys.readouterr())
    assert printed
    assert not OPEN_LAUNCH.search(printed)


def test_set_password(tmp_path: Path) -> None:
    with pytest.raises(Failure, match="weave launch --secure") as failure:
        set_password(tmp_path, "a long enough password", is_token=False, invitation=None)
    assert not OPEN_LAUNCH.search(str(failure.value))


def test_setup(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
    monkeypatch.setattr(host, "lacking", list)
    assert setup.setup([]) == 0
    assert not OPEN_LAUNCH.search(capsys.readouterr().err)


def test_advice_about_another_host_which_may_be_new() -> None:
    assert not list(filter(OPEN_LAUNCH.search, ADVICE.values()))


@pytest.mark.parametrize("path", ["packaging/weave.sh", "adapters/agent/runtimes/cni/binary/weave-net.c"])
def test_programs_in_other_languages(path: str) -> None:
    assert not re.search(f"'{OPEN_LAUNCH.pattern}", (Path(cli.__file__).parents[2] / path).read_text())
