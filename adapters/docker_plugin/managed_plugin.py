"""The first process of the managed plugin: runs an agent and a driver in one container.

Its command is `python -m adapters.docker_plugin.managed_plugin`.

Docker starts this process when the plugin is enabled, and calls the driver at once, before it answers any request
itself. So the socket of the driver is opened before other modules are loaded, and the driver waits neither for Docker
nor for the agent.

If one of the two processes dies, it is started again; the other one keeps running. SIGTERM ends both, and the kernel
keeps forwarding. The settings are those of Weave Net, from `docker plugin set`.
"""

from __future__ import annotations

import ctypes
import os
import shlex
import signal
import subprocess
import sys
import threading
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import TYPE_CHECKING

from adapters.shared.docker.plugin_listener import ListenError, open_listener
from adapters.shared.password import FD_OPTION, VARIABLE, PasswordError, split, to_pipe, without_passwords

if TYPE_CHECKING:
    from adapters.shared.options.docker_plugin import PluginOptions

HOST = Path("/host")
"""The directory in which those of the host are mounted: see packaging/docker_plugin.py."""
RUNTIME, DATA = HOST / "run/weave", HOST / "var/lib/weave"
SOCKET = "/run/docker/plugins/weave.sock"
"""Docker expects the socket at this path, in the file system of the plugin."""
RESTART_S = 1.0
STOP_S = 8.0
"""Docker kills a plugin that has not ended ten seconds after SIGTERM."""


def agent_args(env: Mapping[str, str]) -> list[str]:
    """Return the options of the agent."""
    # Imported only here, because it loads slowly: Docker waits for the driver, but only for half a minute.
    from adapters.shared.identity import derived_peer_name

    # The driver watches Docker itself, so the agent has no proxy and no plugin. Metrics are served on all addresses, on
    # the port that the status has on loopback by default.
    words = ["--proxy=false", "--docker-api=", "--plugin=false", "--no-dns"]
    words += ["--status-addr=", "--metrics-addr", "0.0.0.0:6782"]
    words += ["--log-level", env.get("LOG_LEVEL") or "info"]
    words += ["--name", derived_peer_name(DATA, HOST), "--nickname", nickname()]
    if env.get("IPALLOC_RANGE"):
        words += ["--ipalloc-range", env["IPALLOC_RANGE"]]
    return words + shlex.split(env.get("EXTRA_ARGS", ""))


def driver_options(env: Mapping[str, str], listener: int) -> PluginOptions:
    """Return the options of the driver; `listener` is the descriptor of its socket."""
    from adapters.shared.log import LEVELS
    from adapters.shared.options.docker_plugin import DRIVER, GLOBAL, STATE, DriverSocket, PluginOptions

    level = env.get("LOG_LEVEL") or ""
    return PluginOptions(
        drivers=(DriverSocket(DRIVER, GLOBAL, SOCKET, listener),),
        docker=f"unix://{HOST}/run/docker.sock",
        agent=str(RUNTIME / "control.sock"),
        state=str(DATA / STATE),
        multicast=bool(env.get("WEAVE_MULTICAST")),
        find_peers=True,
        # The agent refuses a wrong level, and says so.
        log_level=level if level in LEVELS else "info",
    )


def nickname() -> str:
    """Return the name of the host. The container of the plugin has a random name."""
    try:
        return (HOST / "etc/hostname").read_text().strip() or os.uname().nodename
    except OSError:
        return os.uname().nodename


def keep_running(name: str, start: Callable[[], subprocess.Popen[bytes]], over: threading.Event) -> None:
    """Start a process, and start it again whenever it ends; end it when `over` is set."""
    while not over.is_set():
        process = start()
        while process.poll() is None and not over.is_set():
            over.wait(RESTART_S)
        if over.is_set():
            process.terminate()
            try:
                process.wait(STOP_S)
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()
            return
        print(f"WARN: the {name} exited with status {process.returncode}; restarting", file=sys.stderr, flush=True)
        over.wait(RESTART_S)


def main() -> int:
    """Run both processes until a signal arrives; return the exit status."""
    env = {**os.environ, "WEAVE_RUNTIME_DIR": str(RUNTIME), "WEAVE_DATA_DIR": str(DATA)}
    try:
        password, env = split((), env)[0], without_passwords(env)
        shlex.split(env.get("EXTRA_ARGS", ""))
        if password:
            os.close(to_pipe(password))
    except (ValueError, PasswordError) as error:
        print(f"FATA: invalid {VARIABLE} or EXTRA_ARGS: {error}", file=sys.stderr, flush=True)
        return 1
    try:
        listener = open_listener(Path(SOCKET))
    except ListenError as error:
        print(f"FATA: {error}", file=sys.stderr, flush=True)
        return 1
    for directory in (RUNTIME, DATA):
        directory.mkdir(parents=True, exist_ok=True, mode=0o700)
    _make_writable("/proc/sys")
    over = threading.Event()
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, lambda *_: over.set())

    def start_driver() -> subprocess.Popen[bytes]:
        number = listener.fileno()
        command = (sys.executable, "-P", "-m", "adapters.docker_plugin", driver_options(env, number).to_text())
        return subprocess.Popen(command, env=env, pass_fds=(number,))

    def start_agent() -> subprocess.Popen[bytes]:
        fds = (to_pipe(password),) if password else ()
        told = [word for fd in fds for word in (FD_OPTION, str(fd))]
        command = (sys.executable, "-P", "-m", "adapters.command.cli", "agent", *told, *agent_args(env))
        try:
            return subprocess.Popen(command, env=env, pass_fds=fds)
        finally:
            for fd in fds:
                os.close(fd)

    threads = [
        threading.Thread(target=keep_running, args=(name, start, over))
        for name, start in (("driver", start_driver), ("agent", start_agent))
    ]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    return 0


def _make_writable(path: str) -> None:
    """Remove the read-only mount with which Docker covers settings of the kernel. Plugins have no option against it."""
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.umount2(path.encode(), 0) != 0:
        print(f"WARN: {path} may be read-only: {os.strerror(ctypes.get_errno())}", file=sys.stderr, flush=True)


if __name__ == "__main__":
    sys.exit(main())
