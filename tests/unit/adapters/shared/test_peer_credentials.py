"""Tests identifying the process at the other end of a Unix socket."""

import socket
import subprocess
import sys
from pathlib import Path

from adapters.shared.peer_credentials import peer_pid
from tests.support.timeouts import UNIT_TIMEOUT_S

CLIENT = "import socket, sys; socket.socket(socket.AF_UNIX).connect(sys.argv[1])"


def test_pid_is_that_of_the_other_process_even_after_it_has_exited(tmp_path: Path) -> None:
    with socket.create_server(str(tmp_path / "s"), family=socket.AF_UNIX) as server:
        with subprocess.Popen([sys.executable, "-S", "-c", CLIENT, tmp_path / "s"]) as client:
            assert client.wait(UNIT_TIMEOUT_S) == 0
        with server.accept()[0] as connection:
            assert peer_pid(connection) == client.pid
