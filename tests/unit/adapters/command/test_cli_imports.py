"""Tests that commands import no slow modules that they do not need."""

import socket
import subprocess
import sys
import threading
from pathlib import Path

import pytest

from adapters.agent.__main__ import VERBS as AGENT_VERBS
from tests.support.timeouts import SLOW_TIMEOUT_S

ROOT = Path(__file__).parents[4]
SLOW = {"aiohttp", "asyncio", "core.replica", "nacl", "pyroute2", "yaml"}
"""Each takes a large part of the 100 ms that a command has."""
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
    ("argv", "response"),
    [
        (("status",), "Version: 0.6.0"),
        (("status", "peers"), "aa:bb:cc:dd:ee:ff(here)"),
        (("attach", "/run/netns/there"), "10.32.0.1/12"),
        (("detach", "/run/netns/there"), "10.32.0.1/12"),
        (("expose",), "10.32.0.1/12"),
    ],
)
def test_query_commands_import_no_slow_module(tmp_path: Path, argv: tuple[str, ...], response: str) -> None:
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
    assert not SLOW & set(loaded.split())


def test_subcommands_that_only_inspect_or_clean_up_do_not_import_the_agent() -> None:
    modules = sorted({handler.partition(":")[0] for verb, handler in AGENT_VERBS.items() if verb != "agent"})
    program = f"import sys, adapters.agent.__main__, {', '.join(modules)}; print(*sys.modules)"
    loaded = subprocess.check_output((sys.executable, "-c", program), text=True, timeout=SLOW_TIMEOUT_S).split()
    assert not {"aiohttp", "core.replica"} & set(loaded)
