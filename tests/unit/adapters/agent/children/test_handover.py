"""Tests how a new agent finds, adopts, replaces or stops a helper process that outlived the previous agent."""

import contextlib
import os
import resource
import shutil
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from adapters.agent.children import handover as takeover
from adapters.agent.children.handover import PROXY, ROOT, PersistentProcess, find_processes, stop_processes
from adapters.shared.agent_process import is_alive
from adapters.shared.children.control_socket import LEAVING, READY, SERVING, STARTING
from tests.support.timeouts import UNIT_TIMEOUT_S
from tests.support.waiting import eventually

CODE = f"""
import select, sys, time
sys.path.insert(0, {str(ROOT)!r})
from adapters.shared.children.control_socket import *
setup = setup_of(sys.argv[-1])
agent, sockets = connection_of_parent(), setup.inherited()
control = ControlSocket(setup, lambda: sockets)
if sys.argv[1] == "serves":
    control.state = SERVING
    agent.sendall(READY)
while True:
    select.select([control], [], [], 0.05)
    for word, caller in control.handle():
        if word == "serve":
            agent.close()
            agent = caller
            agent.sendall(READY)
        if word == "leave":
            control.state = LEAVING
        if word == "end":
            control.close()
            time.sleep(0.3 * ("slowly" in sys.argv))
            sys.exit()
    agent.setblocking(False)
    try:
        has_agent = bool(agent.recv(1, MSG_PEEK)) if agent.fileno() >= 0 else False
    except BlockingIOError:
        has_agent = True
    except OSError:
        has_agent = False
    if control.is_abandoned(has_agent=has_agent):
        sys.exit()
""".replace("import select, sys, time", "import select, sys, time\nfrom socket import MSG_PEEK")


def make_process(directory: Path, *args: str, alone_s: float = 100.0) -> PersistentProcess:
    command = (sys.executable, "-c", CODE, *(args or ("serves",)))
    return PersistentProcess(PROXY, command, directory, alone_s=alone_s)


until = partial(eventually, timeout_s=UNIT_TIMEOUT_S)


def states(directory: Path) -> dict[int, str]:
    processes = find_processes(directory)
    for process in processes:
        process.close()
    return {process.pid: process.state for process in processes}


@pytest.fixture
def directory(tmp_path: Path) -> Iterator[Path]:
    yield tmp_path
    stop_processes(tmp_path)


def start(process: PersistentProcess, sockets: dict[str, socket.socket]) -> socket.socket:
    connection = process.connect(sockets)
    connection.settimeout(UNIT_TIMEOUT_S)
    assert connection.recv(64) == READY
    process.retire_predecessors()
    return connection


def test_next_agent_adopts_a_helper_with_the_same_command_line(directory: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        first = make_process(directory)
        start(first, {"here": listener}).close()
        second = make_process(directory)
        (inherited,) = second.find_existing().values()
        assert inherited.getsockname() == listener.getsockname()
        inherited.close()
        start(second, {}).close()
        assert second.pid == first.pid


def test_helper_is_replaced_after_an_update_of_a_library_that_it_has_loaded(directory: Path) -> None:
    maps = Path("/proc/self/maps").read_text("utf-8").split()
    original, library = next(word for word in maps if "/libm.so" in word), directory / "library.so"
    shutil.copy(original, library)
    command = (sys.executable, "-c", f"import ctypes; ctypes.CDLL({str(library)!r})\n{CODE}", "serves")

    def next_agent() -> int | None:
        process = PersistentProcess(PROXY, command, directory, alone_s=100.0)
        start(process, process.find_existing()).close()
        return process.pid

    old = next_agent()
    assert next_agent() == old
    Path(shutil.copy(original, directory / "update")).replace(library)
    new = next_agent()
    until(lambda: states(directory) == {old: LEAVING, new: SERVING})
    assert new != old
    assert next_agent() == new


def test_replacement_helper_inherits_sockets_and_the_old_one_drains_once_it_is_ready(directory: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        first = make_process(directory)
        start(first, {"here": listener}).close()
    second = make_process(directory, "serves", "otherwise")
    sockets = second.find_existing()
    connection = second.connect(sockets)
    assert first.pid is not None
    assert states(directory)[first.pid] == SERVING, "it serves until its successor is ready"
    assert connection.recv(64) == READY
    second.retire_predecessors()
    until(lambda: states(directory).get(first.pid or 0) == LEAVING)
    assert find_processes(directory)[-1].sockets.keys() == {"here"}
    third = make_process(directory, "serves", "otherwise")
    third.find_existing()
    start(third, {})
    assert third.pid == second.pid, "the draining helper is not adopted"


def test_helper_that_never_became_ready_is_stopped_when_it_is_replaced(directory: Path) -> None:
    first = make_process(directory, "waits")
    connection = first.connect({})
    until(lambda: list(states(directory).values()) == [STARTING])
    connection.close()
    second = make_process(directory)
    assert not second.find_existing()
    start(second, {})
    until(lambda: list(states(directory).values()) == [SERVING])


def test_unresponsive_helper_is_killed(directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(takeover, "GREETING_S", 0.5)
    first = make_process(directory)
    start(first, {})
    assert first.pid is not None
    os.kill(first.pid, signal.SIGSTOP)
    second = make_process(directory)
    assert not second.find_existing()
    until(lambda: not is_alive(first.pid or 0))
    start(second, {})


def test_agent_out_of_file_descriptors_does_not_kill_a_healthy_helper(directory: Path) -> None:
    with contextlib.ExitStack() as stack:
        listeners = {str(number): stack.enter_context(socket.create_server(("127.0.0.1", 0))) for number in range(4)}
        first = make_process(directory)
        start(first, listeners).close()
        second = make_process(directory)
        soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
        next_free = os.dup(0)
        os.close(next_free)
        for spare in range(4):
            resource.setrlimit(resource.RLIMIT_NOFILE, (next_free + spare, hard))
            try:
                with pytest.raises(OSError, match="too many open files"):
                    second.find_existing()
            finally:
                resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))
        assert len(second.find_existing()) == len(listeners)
        start(second, {}).close()
    assert second.pid == first.pid


def test_stale_control_sockets_and_regular_files_are_ignored_and_removed(directory: Path) -> None:
    with socket.socket(socket.AF_UNIX) as dead:
        dead.bind(str(directory / f"{PROXY}-1.sock"))
    (directory / f"{PROXY}-2.sock").write_text("a file")
    assert not find_processes(directory)
    assert not list(directory.iterdir())


@pytest.mark.parametrize("alone_s", [0.2, 100.0])
def test_orphaned_helper_exits_after_its_timeout_or_when_its_socket_is_removed(directory: Path, alone_s: float) -> None:
    first = make_process(directory, alone_s=alone_s)
    start(first, {}).close()
    if alone_s > 1:
        for path in directory.iterdir():
            path.unlink()
    assert first.pid is not None
    until(lambda: not is_alive(first.pid or 0))


def test_missing_helper_executable_raises_an_os_error(directory: Path) -> None:
    with pytest.raises(OSError, match="No such file"):
        PersistentProcess(PROXY, (str(directory / "none"),), directory, alone_s=1.0).connect({})


def test_unknown_control_command_closes_the_connection_and_the_helper_survives(directory: Path) -> None:
    first = make_process(directory)
    connection = start(first, {})
    for command in ("nonsense", "", "x" * 100_000, "serv"):
        (processes,) = find_processes(directory)
        processes.send(command)
        processes.connection.settimeout(UNIT_TIMEOUT_S)
        with contextlib.suppress(ConnectionResetError):
            assert processes.connection.recv(64) == b"", "the helper closes the connection"
        processes.close()
    assert subprocess.run(("kill", "-0", str(first.pid)), check=False).returncode == 0
    connection.close()


def test_stop_processes_waits_until_the_helper_has_exited(directory: Path) -> None:
    first = make_process(directory, "serves", "slowly")
    start(first, {})
    assert first.pid is not None
    stop_processes(directory)
    assert not is_alive(first.pid)


def test_helper_that_is_still_starting_can_be_stopped(directory: Path) -> None:
    first = make_process(directory)
    first.connect({})
    pid = first.pid
    assert pid is not None
    first.end()
    assert not is_alive(pid)
    with pytest.raises(InterruptedError):
        first.connect({})
