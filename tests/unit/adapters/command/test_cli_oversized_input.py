"""Tests that oversized input is refused with a message of our own, and that files from Windows are read correctly."""

import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from adapters.command import cli
from adapters.command.common import without_file_marks
from adapters.command.table import COMMANDS
from adapters.shared.options.settings import parse
from adapters.shared.options.values import SettingsError
from core.events import NameAdd, ServiceSet
from tests.unit.adapters.command.served_network import Weave, healthy_host, serving

pytestmark = pytest.mark.system
DIGITS, LONG, HUGE = "9" * 5_000, "a" * 9_000, "é" * 60_000
NOT_OURS = re.compile("Traceback|int_max_str_digits|recursion|bytearray|Maximum request|Errno|Internal Server Error")


@pytest.fixture(scope="module")
def weave(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Weave]:
    with serving(healthy_host(), tmp_path_factory.mktemp("host")) as command:
        yield command


@pytest.mark.parametrize(
    ("command", "value", "message"),
    [
        ("why X", LONG, "the arguments are too long"),
        ("report -f X", HUGE, "the arguments are too long"),
        ("dns-add 10.0.0.1 -h X", HUGE, "the request is too large"),
        ("dns-add 10.0.0.1 -h a --ttl X", DIGITS, "invalid TTL"),
        ("dns-add 10.0.0.1 -h a --ttl X", "²", "invalid TTL"),
        ("report -f {{X}}", "²", "not defined"),
        ("dns-add X -h a", DIGITS, "No such container"),
        ("sim shrink X", DIGITS, "invalid seed"),
    ],
    ids=lambda value: value[:30],
)
def test_argument_is_refused(weave: Weave, command: str, value: str, message: str) -> None:
    status, _, err = weave.piped(*(arg.replace("X", value) for arg in command.split()))
    assert status == 1
    assert message in err
    assert not NOT_OURS.search(err)


def test_request_with_a_higher_limit_names_that_limit(weave: Weave) -> None:
    assert "(limit 2097152 bytes)" in weave.piped("policy", "rm", *[HUGE] * 7).err


@pytest.mark.parametrize(
    "args",
    [
        ("--port", DIGITS),
        ("--mtu", DIGITS),
        ("--ipalloc-init", f"consensus={DIGITS}"),
        ("--dns-listen-address", f"127.0.0.1:{DIGITS}"),
        ("-H", f"tcp://localhost:{DIGITS}"),
        ("-H", "tcp://localhost:²"),
        ("--hostname-match", f"a{{{DIGITS}}}"),
        ("--hostname-match", "a{99999999999}"),
        ("--hostname-match", "(" * 3_000),
    ],
    ids=lambda args: " ".join(args)[:40],
)
def test_launch_option_is_refused(args: tuple[str, str], tmp_path: Path) -> None:
    with pytest.raises(SettingsError) as error:
        parse(["--name=::1", "--proxy=true", f"--data-dir={tmp_path}", *args], {})
    assert not NOT_OURS.search(str(error.value))


def test_port_with_too_many_digits_is_refused() -> None:
    host = healthy_host()
    assert "is not a valid port" in host.command(ServiceSet("web", "export", DIGITS, (), ()))
    assert "is not a valid SRV port" in host.command(NameAdd("web", "web.weave.local", (), -1, (f"_a._tcp={DIGITS}",)))


@pytest.mark.parametrize("command", ["policy apply", "import --names", "sim replay", "lab up"])
@pytest.mark.parametrize(
    ("value", "message"), [("[" * 200_000, "nested too deeply"), (DIGITS, "too many digits")], ids=["depth", "digits"]
)
def test_file_is_refused(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], command: str, value: str, message: str
) -> None:
    (tmp_path / "file").write_text(f"port = {value}" if command == "lab up" else f'{{"ports": [{{"port": {value}}}]}}')
    assert cli.main([*command.split(), str(tmp_path / "file")]) == 1
    assert message in capsys.readouterr().err


@pytest.mark.parametrize("verb", ["launch", "agent", "connect", "forget", "rmpeer"])
def test_peers_from_a_windows_file_reach_the_command_without_its_marks(
    monkeypatch: pytest.MonkeyPatch, verb: str
) -> None:
    received = list[str]()
    monkeypatch.setattr(COMMANDS[verb].handler.replace(":", "."), lambda args: received.extend(args) or 0)
    assert cli.main([verb, "\ufeffhost1\r", "192.0.2.2:6783\r", "\r"]) == 0
    assert received == ["host1", "192.0.2.2:6783"]


@pytest.mark.parametrize(
    "args",
    [["--password", "\ufeffa\r"], ["-password=a\r"], ["--old-password", "\r"], ["--data-dir", "/a\r"], ["-H", ""]],
)
def test_passwords_directories_and_empty_arguments_stay_as_they_are(args: list[str]) -> None:
    assert without_file_marks([*args, "host1\r"]) == [*args, "host1"]
