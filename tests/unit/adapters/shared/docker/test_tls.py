"""The TLS settings of a Docker daemon are read from its flags and its configuration file."""

import json
import os
import subprocess
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

import pytest

from adapters.shared.docker import tls
from adapters.shared.docker.tls import Tls, of_process

FILES = {"tlscacert": "/ca", "tlscert": "/cert", "tlskey": "/key"}
VERIFYING, NOT_VERIFYING = (Tls(("/ca", "/cert", "/key"), is_verifying) for is_verifying in (True, False))
CONFIG = json.dumps({"tlsverify": True, **FILES})


def detected(directory: Path, *args: str) -> Tls | None:
    """Return the settings of a process that has these arguments."""
    command = ("/bin/sh", "-c", "echo; read line", "dockerd", *args)
    pipe = subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, cwd=directory, env={"HOME": "/home"}) as process:
        assert process.stdout.readline()
        return of_process(Path(f"/proc/{process.pid}"))


@pytest.fixture(autouse=True)
def config(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setattr(tls, "CONFIG_FILE", str(tmp_path / "daemon.json"))
    return tmp_path / "daemon.json"


@pytest.mark.parametrize(
    ("settings", "args", "expected"),
    [
        ({"tlsverify": True, **FILES}, (), VERIFYING),
        ({"tls": True, **FILES}, (), VERIFYING),
        ({"tls": True, "tlsverify": None, **FILES}, (), VERIFYING),
        ({"tls": True, "tlsverify": False, **FILES}, (), NOT_VERIFYING),
        ({"tlsverify": False, **FILES}, (), NOT_VERIFYING),
        ({"tls": False, **FILES}, (), None),
        (FILES, (), None),
        (FILES, ("--tlsverify=1",), VERIFYING),
        (FILES, ("--tls",), VERIFYING),
        (FILES, ("--tls=false",), None),
        ({"tlsverify": True, "tlskey": "/key"}, ("--tlscacert=/ca", "--tlscert", "/cert"), VERIFYING),
        ({"tlsverify": True}, (), Tls(tuple(f"/home/.docker/{name}.pem" for name in ("ca", "cert", "key")), True)),
        ({"tlsverify": True}, ("--config-file=/dev/null",), None),
        ({"tlsverify": True}, ("--config-file=",), None),
    ],
)
def test_flags_and_file_are_merged(config: Path, settings: object, args: tuple[str, ...], expected: Tls | None) -> None:
    config.write_text(json.dumps(settings))
    assert detected(config.parent, *args) == expected


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_config_file_flag_names_another_file(tmp_path: Path, encoding: str) -> None:
    (tmp_path / "other.json").write_text(CONFIG, encoding)
    assert detected(tmp_path, f"--config-file={tmp_path}/other.json") == VERIFYING


def test_relative_paths_start_at_the_working_directory_of_the_daemon(tmp_path: Path) -> None:
    (tmp_path / "other.json").write_text(CONFIG.replace("/key", "key"))
    assert detected(tmp_path, "--config-file", "other.json") == Tls(("/ca", "/cert", f"{tmp_path}/key"), True)


def test_default_file_may_be_missing_or_empty(config: Path) -> None:
    assert detected(config.parent) is None
    config.write_text("\n")
    assert detected(config.parent) is None


@pytest.mark.parametrize(
    "content",
    [CONFIG[:-1], "[]", None, "[" * 100_000, '{"tlsverify": 0}', '{"TLSVerify": true}', '{"tls": true, "tlskey": 1}'],
    ids=["truncated", "list", "missing", "nested", "switch", "spelling", "file name"],
)
def test_damaged_file_is_not_mistaken_for_a_daemon_without_tls(config: Path, content: str | None) -> None:
    if content is not None:
        config.write_text(content)
    with pytest.raises((ValueError, FileNotFoundError), match=f"^{config}: "):
        detected(config.parent, f"--config-file={config}")


@pytest.mark.parametrize("create", [os.mkdir, os.mkfifo, partial(os.symlink, "missing")])
def test_default_file_that_cannot_be_read_is_not_mistaken_for_a_missing_one(
    config: Path, create: Callable[[Path], None]
) -> None:
    create(config)
    with pytest.raises((ValueError, FileNotFoundError), match=f"^{config}: "):
        detected(config.parent)


def test_file_that_was_emptied_after_the_start_is_not_mistaken_for_a_daemon_without_tls(config: Path) -> None:
    config.touch()
    os.utime(config, (time.time() + 3_600,) * 2)
    with pytest.raises(ValueError, match="emptied"):
        detected(config.parent)
