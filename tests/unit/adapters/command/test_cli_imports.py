"""Tests that commands import no slow modules that they do not need."""

from __future__ import annotations

import socket
import subprocess
import sys
import threading
from pathlib import Path

import pytest

from adapters.agent.__main__ import VERBS as AGENT_VERBS
from tests.support.timeouts import SLOW_TIMEOUT_S

ROOT = Path(__file__).parents[4]
LARGE = {"asyncio", "dataclasses", "inspect", "json", "pathlib", "ssl", "subprocess", "urllib"}
"""Standard library modules that take milliseconds to import, and that other modules tend to pull in."""
PROGRAM = """
import os, sys
before = set(sys.modules)
sys.path.insert(0, {root!r})
os.geteuid = lambda: 0
from adapters.command import cli
status = cli.main({args!r})
print(*sorted(set(sys.modules) - before))
sys.exit(status)
"""


@pytest.mark.parametrize(
    ("argv", "response", "command_modules"),
    [
        (("status",), "Version: 0.6.0", ("arguments", "status")),
        (("status", "peers"), "aa:bb:cc:dd:ee:ff(here)", ("arguments", "status")),
        (("attach", "/run/netns/there"), "10.32.0.1/12", ("arguments", "attach", "progress")),
        (("detach", "/run/netns/there"), "10.32.0.1/12", ("arguments", "attach", "progress")),
        (("expose",), "10.32.0.1/12", ("arguments", "attach", "progress")),
    ],
)
def test_query_commands_import_only_the_allowed_modules(
    tmp_path: Path, argv: tuple[str, ...], response: str, command_modules: tuple[str, ...]
) -> None:
    (tmp_path / "there").touch()
    args = [arg.replace("/run/netns", str(tmp_path)) for arg in argv]

    def serve() -> None:
        connection, _ = listener.accept()
        with connection:
            connection.recv(65_536)
            connection.sendall(f"HTTP/1.0 200 OK\r\n\r\n{response}\n".encode())

    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(tmp_path / "control.sock"))
        listener.listen()
        listener.settimeout(SLOW_TIMEOUT_S)
        thread = threading.Thread(target=serve)
        thread.start()
        # -S skips the modules that a developer's site-packages would load.
        command = (sys.executable, "-S", "-c", PROGRAM.format(root=str(ROOT), args=args))
        env = {"WEAVE_RUNTIME_DIR": str(tmp_path)}
        result = subprocess.run(command, env=env, capture_output=True, text=True, timeout=SLOW_TIMEOUT_S)
        thread.join()
    assert result.returncode == 0, result.stderr
    *printed, loaded = result.stdout.splitlines()
    assert response.partition("/")[0] in printed
    assert not LARGE & set(loaded.split())
    project_modules = {name for name in loaded.split() if name.startswith(("adapters.", "core.", "datapath."))}
    shared = {f"shared.{name}" for name in ("agent_client", "command_line", "http_client", "http_message")}
    cli_modules = {f"command.{name}" for name in ("cli", "table", "common", "container_names", *command_modules)}
    packages = {"command", "shared"}
    subjects = ("device_names", "dns", "docker", "ip_range", "ipsec_rekey", "mtu", "paths", "ports")
    defaults = {"core.defaults", *(f"core.defaults.{name}" for name in subjects)}
    assert project_modules == {*defaults, *(f"adapters.{name}" for name in shared | cli_modules | packages)}


def test_subcommands_that_only_inspect_or_clean_up_do_not_import_the_agent() -> None:
    modules = sorted({handler.partition(":")[0] for verb, handler in AGENT_VERBS.items() if verb != "agent"})
    program = f"import sys, adapters.agent.__main__, {', '.join(modules)}; print(*sys.modules)"
    loaded = subprocess.check_output((sys.executable, "-c", program), text=True, timeout=SLOW_TIMEOUT_S).split()
    assert not {"aiohttp", "core.replica"} & set(loaded)
