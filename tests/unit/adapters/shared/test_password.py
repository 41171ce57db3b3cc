"""How the password gets from the command line into the agent."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from adapters.shared import password
from adapters.shared.password import PasswordError, from_pipe, split, stretched, to_pipe

ROOT = Path(__file__).parents[4]
ENV = {"WEAVE_PASSWORD": "from-env"}


@pytest.mark.parametrize(
    ("args", "env", "expected", "rest"),
    [
        (["--port", "1", "peer"], {}, "", ["--port", "1", "peer"]),
        (["--password", "x", "peer"], {}, "x", ["peer"]),
        (["peer", "--password=x=y"], ENV, "x=y", ["peer"]),
        (["--password", ""], ENV, "from-env", []),
        (["--password="], {}, "", []),
        (["peer"], ENV, "from-env", ["peer"]),
        (["--password", "first", "--password", "last"], {}, "last", []),
        (["--", "--password", "x"], {}, "", ["--", "--password", "x"]),
    ],
)
def test_password_is_extracted_from_the_arguments_or_the_environment(
    args: list[str], env: dict[str, str], expected: str, rest: list[str]
) -> None:
    assert split(args, env) == (expected, rest)


def test_password_option_without_a_value_is_an_error() -> None:
    with pytest.raises(PasswordError, match="--password: expected one argument"):
        split(["peer", "--password"], {})


@pytest.mark.parametrize("text", ["x", "pässwörd \n '\"", "\udcff", "p" * password.SIZE_MAX])
def test_password_round_trips_through_a_pipe(text: str) -> None:
    assert from_pipe(to_pipe(text)) == text


def test_oversized_password_is_rejected_without_being_echoed() -> None:
    with pytest.raises(PasswordError) as error:
        to_pipe("q" * (password.SIZE_MAX + 1))
    assert "qqq" not in str(error.value)


def test_key_derivation_is_deterministic_and_depends_on_the_password() -> None:
    key = stretched("hunter2")
    assert key.hex()[:16] == "adfd4a62301b5a8a"
    assert key != stretched("hunter3")
    assert len(stretched("")) == 32


def test_reexec_removes_the_password_from_arguments_and_environment() -> None:
    script = (
        "import sys; from adapters.shared import password\n"
        "import os\n"
        "def show(path, words, env): print(os.getpid(), words, sorted(env)); "
        "print(password.from_pipe(int(words[words.index('--password-fd') + 1])) == 'hunter2')\n"
        "os.execve = show\n"
        "password.reexec_with_pipe('adapters.command.cli', 'launch', ['peer'], 'hunter2')\n"
    )
    env = {"PYTHONPATH": str(ROOT), "WEAVE_PASSWORD": "hunter2", "PATH": os.environ["PATH"]}
    result = subprocess.run([sys.executable, "-c", script], env=env, capture_output=True, text=True, check=True)
    first, second = result.stdout.splitlines()
    assert "hunter2" not in first
    assert "WEAVE_PASSWORD" not in first
    assert "'launch'" in first
    assert "'peer'" in first
    assert second == "True"


def test_protected_process_is_not_dumpable_and_has_core_dumps_disabled() -> None:
    script = (
        "import ctypes, resource; from adapters.shared.password import protect_process\n"
        "get = lambda: ctypes.CDLL(None).prctl(3, 0, 0, 0, 0)\n"
        "before = get(); protect_process(); print(before, get(), resource.getrlimit(resource.RLIMIT_CORE))\n"
    )
    env = {"PYTHONPATH": str(ROOT), "PATH": os.environ["PATH"]}
    result = subprocess.run([sys.executable, "-c", script], env=env, capture_output=True, text=True, check=True)
    assert result.stdout.split(maxsplit=1)[1] == "0 (0, 0)\n"


@pytest.mark.parametrize(("end", "name"), [("\n", "(LF)"), ("\r\n", "(CRLF)"), ("\r", "(CR, ")])
def test_trailing_newline_causes_a_warning_and_stays_part_of_the_password(end: str, name: str, tmp_path: Path) -> None:
    (warning,) = password.warnings_about(f"hunter2{end}")
    assert f"newline {name}" in warning
    assert "hunter2" not in warning
    assert password.warnings_about(f"hunter{end}2") == []
    (tmp_path / "key").write_bytes(stretched(f"hunter2{end}"))
    key = password.from_key_file(str(tmp_path / "key"))
    assert password.has_trailing_newline(key)
    assert not key.startswith(stretched("hunter2"))


@pytest.mark.parametrize(
    ("args", "env", "expected"),
    [
        (["--old-password", "old"], ENV, ("from-env", "old")),
        (["--password=new"], {"WEAVE_OLD_PASSWORD": "none\n"}, ("new", None)),
        (["-old-password=old"], {"WEAVE_PASSWORD": "none"}, (None, "old")),
        (["--old-password=from-env"], ENV, ("from-env",)),
        ([], {"WEAVE_PASSWORD": "none", "WEAVE_OLD_PASSWORD": ""}, ("none",)),
    ],
)
def test_new_and_old_passwords_both_reach_the_agent_as_keys(
    args: list[str], env: dict[str, str], expected: tuple[str | None, ...], tmp_path: Path
) -> None:
    text, rest = split([*args, "peer"], env)
    assert (rest, password.without_passwords(env)) == (["peer"], {})
    (tmp_path / "key").write_bytes(stretched(from_pipe(to_pipe(text))))
    keys = password.keys_of(password.from_key_file(str(tmp_path / "key")))
    assert keys == tuple(secret and stretched(secret) for secret in expected)


@pytest.mark.parametrize(("new", "old"), [("", "old"), ("", "none"), ("none", "none")])
def test_old_password_without_a_new_password_is_rejected(new: str, old: str) -> None:
    with pytest.raises(PasswordError, match="but there is no new password"):
        split([], {"WEAVE_PASSWORD": new, "WEAVE_OLD_PASSWORD": old})
