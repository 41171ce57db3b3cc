"""Tests the `weave` CLI without an agent: usage, error messages, output streams and exit statuses."""

import ast
import os
import subprocess
import sys
from pathlib import Path

import pytest

from adapters.command import cli
from adapters.command.cli import main
from adapters.command.help import help_of, overview, usage_of
from adapters.command.table import COMMANDS, Trait
from adapters.shared.password import from_pipe
from tests.unit.adapters.command.fake_servers import FakeHost
from tests.unit.adapters.command.no_exec import ExecCalled

pytestmark = pytest.mark.usefixtures("no_agent_or_docker")
ROOT = Path(__file__).parents[4]
SLOW = ("aiohttp", "argparse", "asyncio", "sqlite3", "msgpack")
"""Modules that quick commands must not import: each import takes longer than the command itself."""
QUICK = (
    *(
        "help",
        "status",
        "status peers",
        "report",
        "ps",
        "attach x",
        "detach x",
        "dns-add 10.0.0.1 -h a",
        "dns-remove x",
    ),
    *("dns-lookup a", "dns-args", "env", "env --restore", "config", "connect a", "forget a", "rmpeer a", "prime"),
    *("service ls", "service export a 80 --to b", "service rm a"),
    *("docker-bridge-ip", "bridge-type", "version", "setup-cni x", "run x", "ipam gc"),
)
NOT_RUNNING = "weave is not running. Have you launched it?\n"


@pytest.mark.parametrize(
    ("command_line", "err"),
    [
        ("stop", "Weave is not running (ignore on Kubernetes).\n"),
        ("reset --force", ""),
        ("doctor", ""),
        ("doctor --json", ""),
        ("setup", ""),
        ("setup-cni --remove", ""),
        ("setup-podman", ""),
        ("agent --port 7000 host1", ""),
    ],
)
def test_commands_that_need_agent_code_exec_the_agent_program(
    capfd: pytest.CaptureFixture[str], command_line: str, err: str
) -> None:
    with pytest.raises(ExecCalled) as exec_call:
        main(command_line.split())
    assert exec_call.value.args == ("-P", "-m", "adapters.agent", *command_line.replace(" --force", "").split())
    assert capfd.readouterr() == ("", err)


def test_an_agent_gets_its_password_in_a_pipe(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("WEAVE_PASSWORD", "other")
    with pytest.raises(ExecCalled) as exec_call:
        main(["agent", "--password", "hunter2", "host1"])
    *program, verb, option, number, peer = exec_call.value.args
    assert (program, verb, option, peer) == (["-P", "-m", "adapters.agent"], "agent", "--password-fd", "host1")
    assert from_pipe(int(number)) == "hunter2"


@pytest.mark.parametrize(
    ("command_line", "status", "out", "err"),
    [
        ("status", 1, "", NOT_RUNNING),
        ("--local status", 1, "", NOT_RUNNING),
        ("report -f x", 1, "", NOT_RUNNING),
        ("ps", 1, "", NOT_RUNNING),
        ("connect --replace", 1, "", NOT_RUNNING),
        ("dns-args", 1, "--dns= --dns-search=weave.local.", NOT_RUNNING),
        ("dns-args --name=c1 -h c1 --rm", 1, "--dns= --dns-search=weave.local.", NOT_RUNNING),
        ("env", 0, "", f"this shell's Docker client does not use weave: {NOT_RUNNING}"),
        ("config", 1, "", f"this shell's Docker client does not use weave: {NOT_RUNNING}"),
        ("dns-add 10.0.0.1", 1, "", "a name is required for an address: set one with -h\n"),
        ("doctor --jsno", 1, "", f"weave doctor: unknown option --jsno (did you mean --json?)\n{usage_of('doctor')}"),
        ("stauts", 1, "", "Unknown weave command 'stauts'\nDid you mean 'weave status'? See 'weave help'.\n"),
        ("zzzz", 1, "", "Unknown weave command 'zzzz'\nSee 'weave help'.\n"),
        ("help zzzz", 1, "", "Unknown weave command 'zzzz'\nSee 'weave help'.\n"),
        ("help", 0, overview(), ""),
        ("--help", 0, overview(), ""),
        ("", 1, "", overview()),
        ("status --json", 1, "", NOT_RUNNING),
        ("status --json zzz", 1, "", f"Invalid 'weave status' sub-command: zzz\n{usage_of('status')}"),
        ("ps --json", 1, "", NOT_RUNNING),
        ("forget a", 1, "", NOT_RUNNING),
        ("hide", 1, "", NOT_RUNNING),
        ("dns-remove a", 1, "", NOT_RUNNING),
        ("ps --help", 0, help_of("ps"), ""),
        ("ps -h", 0, help_of("ps"), ""),
        ("help ps", 0, help_of("ps"), ""),
        ("service export --help", 0, help_of("service"), ""),
        ("attach", 1, "", f"weave attach: <container> is missing\n{usage_of('attach')}"),
        ("status a b", 1, "", f"weave status: unexpected argument 'b'\n{usage_of('status')}"),
    ],
)
def test_exit_status_stdout_and_stderr_match_for_each_command(
    capfd: pytest.CaptureFixture[str], command_line: str, status: int, out: str, err: str
) -> None:
    assert main(command_line.split()) == status
    assert capfd.readouterr() == (out, err)


@pytest.mark.parametrize("verb", cli.REMOVED)
def test_removed_commands_print_the_message_of_weave_net(capfd: pytest.CaptureFixture[str], verb: str) -> None:
    assert main([verb, "-d", "image"]) == 1
    first = f"The 'weave {verb}' command has been removed as of Weave Net version 2.0"
    assert capfd.readouterr() == ("", f"{first}\nPlease see release notes for further information\n")


def test_non_utf_8_argument_is_reported_with_escaped_bytes(capfd: pytest.CaptureFixture[str]) -> None:
    for command_line in (["\udcff"], ["status", "a\udcff"], ["attach", "\udcff"], ["launch", "--nickname", "\udcff"]):
        assert main(command_line) == 1
        out, err = capfd.readouterr()
        assert out == ""
        assert "\\xff" in err


@pytest.mark.usefixtures("no_agent_or_docker")
def test_non_utf_8_password_is_not_printed(capfd: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(ExecCalled):
        main(["launch", "--password", "secret\udcff"])
    assert "secret" not in capfd.readouterr().err


def test_command_without_an_effect_prints_a_hint_for_scripts_too(
    fake_host: FakeHost, capfd: pytest.CaptureFixture[str]
) -> None:
    fake_host.agent.responses["GET /ps"] = ""
    assert main(["hide", "10.9.0.1/24"]) == 0
    assert "had no address" in capfd.readouterr().err


@pytest.mark.parametrize("verb", [*(verb for verb in COMMANDS if Trait.ROOT in COMMANDS[verb].traits), "launch"])
def test_privileged_commands_require_root(
    monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str], verb: str
) -> None:
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    assert main([verb]) == 1
    assert capfd.readouterr() == ("", "weave must be run as 'root' when run locally\n")


@pytest.mark.skipif(os.getuid() != 0, reason="creating a root-only socket requires root")
def test_permission_denied_on_the_control_socket_is_reported_as_needing_root(tmp_path: Path) -> None:
    (tmp_path / "control.sock").touch()
    tmp_path.chmod(0o700)
    program = (
        "import os, sys; import adapters.command.status as v\n"
        # Import this now, because the unprivileged user may be unable to read the source directory.
        "import adapters.command.history, adapters.shared.read_only_port; os.setuid(65534)\n"
        "for verb in ('ps', 'why'):\n"
        "    try: getattr(v, verb)(['x'])\n"
        "    except v.Failure as error: print(error)"
    )
    env = {**os.environ, "PYTHONPATH": str(ROOT), "WEAVE_HTTP_ADDR": ""}
    result = subprocess.run((sys.executable, "-c", program), env=env, capture_output=True, text=True, check=True)
    assert result.stdout.count(f"weave must be run as 'root': {tmp_path}/control.sock is for root only\n") == 2


@pytest.mark.skipif(os.getuid() != 0, reason="creating a root-only socket requires root")
def test_unprivileged_doctor_suggests_root_instead_of_reporting_ports_in_use(tmp_path: Path) -> None:
    (tmp_path / "control.sock").touch()
    tmp_path.chmod(0o700)
    program = (
        "import os; from adapters.agent.doctor.host_checks import host_findings\n"
        "from adapters.shared.options.settings import parse\n"
        "settings = parse(['--name=::1'], os.environ); os.setuid(65534)\n"
        "print([finding.advice for finding in host_findings(settings) if finding.what in ('agent', 'ports', 'peers')])"
    )
    env = {**os.environ, "PYTHONPATH": str(ROOT)}
    result = subprocess.run((sys.executable, "-c", program), env=env, capture_output=True, text=True, check=True)
    assert ast.literal_eval(result.stdout) == ["run this as root"]


def test_quick_commands_do_not_import_slow_libraries() -> None:
    program = (
        "import io, sys, contextlib\n"
        "from adapters.command import cli\n"
        f"for typed in {QUICK!r}:\n"
        "    with contextlib.redirect_stdout(io.StringIO()), contextlib.redirect_stderr(io.StringIO()):\n"
        "        cli.main(typed.split())\n"
        f"print([name for name in {SLOW!r} if name in sys.modules])"
    )
    env = {**os.environ, "PYTHONPATH": str(ROOT)}
    result = subprocess.run((sys.executable, "-c", program), env=env, capture_output=True, text=True, check=True)
    assert ast.literal_eval(result.stdout) == []


def test_broken_pipe_and_full_disk_on_stdout_print_no_traceback() -> None:
    env = {**os.environ, "PYTHONPATH": str(ROOT)}
    command = f"{sys.executable} -m adapters.command.cli"
    shell = f"{command} dns-args > /dev/full; echo $?; {command} launch --help | true; echo ${{PIPESTATUS[0]}}"
    result = subprocess.run(("bash", "-c", shell), env=env, capture_output=True, text=True, check=True)
    assert (result.stdout, result.stderr) == ("1\n0\n", "weave: standard output: no space left\n")


def test_control_characters_are_replaced_only_on_a_terminal(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    text = "büro\t\x1b[31mred\x07\nnext\n"
    monkeypatch.setattr("adapters.command.status.report", lambda _args: text)
    assert main(["report"]) == 0
    assert capsys.readouterr().out == text, "output for scripts is unchanged"
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    assert main(["report"]) == 0
    assert capsys.readouterr().out == "büro\t?[31mred?\nnext\n"


def test_command_of_a_similar_tool_gets_its_equivalent(capfd: pytest.CaptureFixture[str]) -> None:
    assert cli.main(["logs"]) == 1
    assert "'journalctl -u weave'" in capfd.readouterr().err
