"""The init process of the Docker managed plugin, which supervises an agent and a network driver in one container.

Docker runs `python -m adapters.docker_plugin.managed_plugin` when the plugin is enabled, and calls the driver
immediately, before its own API responds. The driver's socket is therefore opened before slow modules are imported, and
the driver starts without waiting for Docker or the agent.

If either process dies, it is restarted while the other keeps running. SIGTERM stops both, and the kernel keeps
forwarding. The settings come from `docker plugin set`, and have the same names as in Weave Net.
"""

import ctypes
import os
import shlex
import signal
import subprocess
import sys
import threading
from collections.abc import Callable, Mapping
from pathlib import Path

from adapters.shared.agent_process import MANAGED_PLUGIN
from adapters.shared.children.environment import helper_environment
from adapters.shared.docker.plugin_listener import ListenError, open_listener
from adapters.shared.password import FD_OPTION, VARIABLE, PasswordError, split, to_pipe, without_passwords
from core.defaults import CONTROL_SOCKET

# These are slow to load, and Docker waits only 30 seconds for the driver.
lazy from adapters.shared.log import LEVELS
lazy from adapters.shared.options.docker_plugin import DRIVER, GLOBAL, STATE, DriverSocket, PluginOptions
lazy from adapters.shared.peer_name import derived_peer_name

HOST = Path("/host")
"""Where the host's directories are mounted; see packaging/docker_plugin.py."""
RUNTIME, DATA = HOST / "run/weave", HOST / "var/lib/weave"
SOCKET = "/run/docker/plugins/weave.sock"
"""Docker expects the socket at this path, in the file system of the plugin."""
RESTART_S = 1.0
STOP_S = 8.0
"""Docker kills a plugin that has not exited ten seconds after SIGTERM."""


def agent_args(env: Mapping[str, str]) -> list[str]:
    """Return the options of the agent."""
    # The driver watches Docker itself, so the agent runs neither the proxy nor the plugin. The default metrics address
    # has the port that the status API uses on loopback by default.
    args = ["--proxy=false", "--docker-api=", "--plugin=false", "--no-dns", "--status-addr="]
    args += ["--log-level", env.get("LOG_LEVEL") or "info"]
    args += ["--name", derived_peer_name(DATA, HOST), "--nickname", nickname()]
    if env.get("IPALLOC_RANGE"):
        args += ["--ipalloc-range", env["IPALLOC_RANGE"]]
    return args + shlex.split(env.get("EXTRA_ARGS", ""))


def driver_options(env: Mapping[str, str], listener: int) -> PluginOptions:
    """Return the options of the driver; `listener` is the descriptor of its socket."""
    level = env.get("LOG_LEVEL") or ""
    return PluginOptions(
        drivers=(DriverSocket(DRIVER, GLOBAL, SOCKET, listener),),
        docker=f"unix://{HOST}/run/docker.sock",
        agent=str(RUNTIME / CONTROL_SOCKET),
        state=str(DATA / STATE),
        multicast=bool(env.get("WEAVE_MULTICAST")),
        find_peers=True,
        # The agent reports an invalid level.
        log_level=level if level in LEVELS else "info",
    )


def nickname() -> str:
    """Return the host's name. The plugin's container has a random hostname."""
    try:
        return (HOST / "etc/hostname").read_text().strip() or os.uname().nodename
    except OSError:
        return os.uname().nodename


def keep_running(name: str, start: Callable[[], subprocess.Popen[bytes]], stopping: threading.Event) -> None:
    """Run a process and restart it whenever it exits, until `stopping` is set."""
    while not stopping.is_set():
        process = start()
        while process.poll() is None and not stopping.is_set():
            stopping.wait(RESTART_S)
        if stopping.is_set():
            process.terminate()
            try:
                process.wait(STOP_S)
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()
            return
        print(f"WARN: the {name} exited with status {process.returncode}; restarting", file=sys.stderr, flush=True)
        stopping.wait(RESTART_S)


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
    stopping = threading.Event()
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, lambda *_: stopping.set())

    def start_driver() -> subprocess.Popen[bytes]:
        number = listener.fileno()
        command = (sys.executable, "-P", "-m", "adapters.docker_plugin", driver_options(env, number).to_text())
        return subprocess.Popen(command, env=helper_environment(env), pass_fds=(number,))

    def start_agent() -> subprocess.Popen[bytes]:
        fds = (to_pipe(password),) if password else ()
        fd_args = [arg for fd in fds for arg in (FD_OPTION, str(fd))]
        command = (
            sys.executable,
            "-P",
            "-m",
            "adapters.command.cli",
            "agent",
            *fd_args,
            MANAGED_PLUGIN,
            *agent_args(env),
        )
        try:
            return subprocess.Popen(command, env=env, pass_fds=fds)
        finally:
            for fd in fds:
                os.close(fd)

    threads = [
        threading.Thread(target=keep_running, args=(name, start, stopping))
        for name, start in (("driver", start_driver), ("agent", start_agent))
    ]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    return 0


def _make_writable(path: str) -> None:
    """Unmount the read-only mount that Docker puts over the sysctls. Plugins have no option to disable it."""
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.umount2(path.encode(), 0) != 0:
        print(f"WARN: {path} may be read-only: {os.strerror(ctypes.get_errno())}", file=sys.stderr, flush=True)


if __name__ == "__main__":
    sys.exit(main())
