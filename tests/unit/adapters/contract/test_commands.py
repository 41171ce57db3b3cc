"""Tests the contract of every command that changes something: status 0 means done, and a refusal changes nothing."""

import json
import os
import shlex
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from adapters.command.cli import main
from adapters.command.table import COMMANDS, Trait
from adapters.shared import agent_process, etc_default_weave, systemd_unit
from tests.unit.adapters.command.served_network import POLICY
from tests.unit.adapters.contract.contract_host import ContractHost, served_host

REFUSED = {
    "launch": ["--mtu x", "--join ''", "--password-file ''"],
    "agent": ["--join-file missing"],
    "stop": ["''"],
    "reset": ["''", "--force=no"],
    "set": ["", "--unset ''", "--mtu x"],
    "set-password": ["", "--password ''", "--password-file missing"],
    "upgrade": ["now"],
    "connect": ["''", "--replace ''", "--replace 127.0.0.3 127.0.0.4:678x"],
    "forget": ["", "127.0.0.2 --all"],
    "forget-disk": ["", "''", "/mnt/unknown", "/mnt/a /mnt/b"],
    "rmpeer": ["''", "nobody", "me", "--dry-run nobody", "--dry-run me"],
    "lock": ["", "now"],
    "unlock": ["now"],
    "invite": ["--cancel ''", "--cancel abc", "--expires never"],
    "revoke": ["''", "nobody"],
    "attach": ["''", "nothing", "--mac x ./db", "net:default 10.32.0.1/24 ./db", "net:shop_default ./db"],
    "detach": ["''", "'' ./web", "10.9.0.1/24 ./web"],
    "expose": ["10.32.0.9/24 -h 'bad name'", "10.32.0.9/24 10.32.0.1/24", "--network ''"],
    "hide": ["''", "net:", "--network ''"],
    "attach-bridge": ["''", "nothing"],
    "service export": ["shop 99999", "shop 81 --on ''", "shop 81 --on nobody", "shop 81 --to ''"],
    "service import": ["shop 192.0.2.7:x", "shop 192.0.2.7:80 --network ''"],
    "service bind": ["shop ''", "nothing web:80", "shop 10.32.0.1:80 10.32.0.1:99999"],
    "service route": ["door 81 shop", "shop 81 nothing"],
    "service rm": ["shop ''", "nothing"],
    "policy apply": ["policy.json missing.json", "policy.json invalid.json"],
    "policy rm": ["''", "shop/", "shop/deny-all nothing", "--dry-run nothing"],
    "dns-add": ["192.0.2.8 -h ''", "192.0.2.8 -h 'bad name'", "192.0.2.8 -h nas --port x"],
    "dns-remove": ["./web -h ''", "192.0.2.7 -h=", "'' -h web", "192.0.2.7 ''", "'' ./web"],
    "ipam gc": ["''", "script nobody"],
    "compose-up": ["''", "--undo --pull"],
    "setup-cni": ["--remove ''"],
    "setup-podman": ["--remove ''"],
    "import": ["--names ''", "missing missing", "--clean --revert"],
    "lab": ["nothing"],
}
"""Bad arguments for each command that changes something."""
READ_ONLY = (
    *("status", "ls", "doctor", "why", "token", "ps", "compose-override", "env", "config", "service ls", "policy ls"),
    *("policy drops", "dns-lookup", "dns-args", "at", "report", "version", "setup", "completion", "prime"),
    *("docker-bridge-ip", "bridge-type", "sim"),
)
"""The commands that leave this host's configuration alone."""
NEED_THE_DISK = (
    *("service export game 27015", "service import nas 192.0.2.8:80", "service bind shop 10.32.0.1:81"),
    *("service rm shop", "policy apply policy.json", "policy rm shop/deny-all"),
    *("dns-add 192.0.2.8 -h nas", "dns-remove 192.0.2.7", "dns-remove ./web"),
)
EMPTY_WITH_A_MEANING = ("dns-add -h note --txt ''", "attach --mac '' ./db", "service export game 81 --check ''")
OTHER_CHANGES = (
    "connect --replace",
    "forget 127.0.0.2:6783",
    "detach ./web",
    "expose -h gate",
    "hide",
    "ipam gc script",
)


@pytest.fixture
def host(
    tmp_path: Path, tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch
) -> Iterator[ContractHost]:
    """The only host that commands can reach. They cannot start a program."""
    directory = tmp_path_factory.mktemp("h")
    for name in [name for name in os.environ if name.startswith(("WEAVE_", "DOCKER_", "ORIG_DOCKER_"))]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("WEAVE_RUNTIME_DIR", str(directory))
    monkeypatch.setenv("WEAVE_DATA_DIR", str(directory))
    monkeypatch.setenv("DOCKER_HOST", f"unix://{directory}/docker.sock")
    monkeypatch.setattr(systemd_unit, "MANAGER", directory / "no-systemd")
    monkeypatch.setattr(etc_default_weave, "FILE", directory / "defaults")
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    monkeypatch.chdir(tmp_path)
    Path("db").touch()
    Path("policy.json").write_text(json.dumps({**POLICY, "metadata": {"name": "new"}}))
    Path("invalid.json").write_text(json.dumps({**POLICY, "spec": {"podSelector": 1}}))
    with served_host(directory) as backend:
        for owner, function in ((os, "execve"), (os, "fork"), (subprocess.Popen, "__init__")):
            monkeypatch.setattr(owner, function, lambda *args, **_: pytest.fail(f"a program was started: {args[1:2]}"))
        yield backend.host


def weave(command_line: str) -> int | str | None:
    try:
        return main(shlex.split(command_line))
    except SystemExit as error:
        return error.code


def test_a_dry_run_of_a_policy_changes_nothing(host: ContractHost, capsys: pytest.CaptureFixture[str]) -> None:
    before = host.state()
    assert weave("policy apply --dry-run policy.json") == 0
    assert capsys.readouterr().out.startswith("default/new selects web")
    assert host.state() == before
    assert weave("policy ls") == 0
    assert capsys.readouterr().err.endswith("note: shop/deny-all selects no container on any host\n")


@pytest.mark.parametrize(
    ("command_line", "expected"),
    [("reset", "the export shop (8080/tcp)"), ("reset --force", "web on "), ("policy rm shop/deny-all", "The removal")],
)
def test_a_dry_run_of_a_removal_changes_nothing(
    host: ContractHost,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    command_line: str,
    expected: str,
) -> None:
    monkeypatch.setattr(agent_process, "running_pid", lambda _runtime: os.getpid())
    monkeypatch.setattr(agent_process, "end", lambda _pid: pytest.fail("the agent was stopped"))
    before = host.state()
    assert weave(f"{command_line} --dry-run") == 0
    assert expected in capsys.readouterr().out
    assert host.state() == before


def test_every_command_is_listed() -> None:
    commands = set()
    for verb, command in COMMANDS.items():
        if Trait.SUBCOMMANDS in command.traits:
            commands |= {f"{verb} {form.split()[0]}" for form in command.usage}
        else:
            commands.add(verb)
    assert commands == {*REFUSED, *READ_ONLY}


@pytest.mark.parametrize("command", REFUSED)
def test_a_refusal_has_a_reason_and_changes_nothing(
    host: ContractHost, capsys: pytest.CaptureFixture[str], command: str
) -> None:
    assert REFUSED[command]
    before = host.state()
    for args in REFUSED[command]:
        assert weave(f"{command} {args}") in (1, 2), args
        assert capsys.readouterr().err.strip(), args
        assert host.state() == before, args


@pytest.mark.parametrize("command_line", [*NEED_THE_DISK, *EMPTY_WITH_A_MEANING, *OTHER_CHANGES])
def test_a_change_is_saved_when_its_command_succeeds(host: ContractHost, command_line: str) -> None:
    before = host.state()
    assert weave(command_line) == 0
    assert host.state() != before


@pytest.mark.parametrize("command_line", NEED_THE_DISK)
def test_a_change_that_a_full_disk_refuses_never_takes_effect(
    host: ContractHost, capsys: pytest.CaptureFixture[str], command_line: str
) -> None:
    before = host.state()
    with host.full_disk():
        assert weave(command_line) == 1
    assert host.state() == before
    assert "cannot save: no space left" in capsys.readouterr().err


@pytest.mark.parametrize(
    "command_line",
    ["forget nobody", "forget ''", "dns-remove ./web -h other", "hide 10.32.0.9/24", "hide net:10.32.0.128/25"],
)
def test_a_removal_that_matches_nothing_says_so(
    host: ContractHost, capsys: pytest.CaptureFixture[str], command_line: str
) -> None:
    before = host.state()
    assert weave(command_line) == 0
    assert capsys.readouterr().err.strip()
    assert host.state() == before
