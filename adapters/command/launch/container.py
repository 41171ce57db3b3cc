"""The agent as a Docker container: `weave launch --container`, and its end. Standard library only.

The container shares the host's network and process ids, so that every verb talks to it as to any other agent: through
the socket in the runtime directory, which is mounted where it is on the host. It is not privileged: it has the
capabilities below. A file in the runtime directory says that there is a container, and which Docker has it; the agent
writes it anew after a reboot. Docker is asked for all else, each time.

The password is not among the container's options or environment, which `docker inspect` shows. The agent reads the
derived key from the saved configuration, also when Docker restarts the container after a reboot. If the key is missing,
the agent does not start.
"""

from __future__ import annotations

import contextlib
import json
import os
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import quote

from adapters.command.common import ask_raw as ask_agent
from adapters.command.docker_queries import ask, ask_raw, load
from adapters.command.launch.daemon import READY_TIMEOUT_S, Progress, is_ready
from adapters.shared import saved_config
from adapters.shared.agent_client import AgentError, NotRunning
from adapters.shared.agent_process import MARKER, MARKER_VARIABLE, READY_FILE, STOP_TIMEOUT_S, LaunchError
from adapters.shared.command_line import Failure
from adapters.shared.docker.client import DockerError, Missing
from adapters.shared.options.settings import Settings
from adapters.shared.password import KEY_FILE_OPTION, VARIABLE
from core.defaults import DOCKER_ADDRESS
from core.version import VERSION

OPTION = "--container"
NAME = "weave"
READY = "weave.ready"
BUILD = Path(__file__).parents[3] / "build"
"""Where `make image` leaves the image."""
HOST = Path("/host")
"""Where the host's files are mounted that cannot be at their usual path in the container."""
# fmt: off
CAPABILITIES = (
    "NET_ADMIN",         # links, routes, eBPF on interfaces, nftables, XFRM
    "NET_RAW",           # address probes and announcements
    "NET_BIND_SERVICE",  # the name server's port 53
    "SYS_ADMIN",         # enter namespaces of containers, load eBPF
    "SYS_PTRACE",        # see the namespaces of containers' processes
    "CHOWN",             # the proxy's socket belongs to whom Docker's belongs to
    "DAC_OVERRIDE",      # hosts files, in directories of other users
    "SETUID", "SETGID",  # the name server and the sleeve give up root's rights
    "KILL",              # end them afterwards
    "SYS_NICE",          # the sleeve goes before other processes
)
# fmt: on
TUN = "/dev/net/tun"
CONTAINER_ENVIRONMENT = ("DOCKER_HOST", "ORIG_DOCKER_HOST", "DOCKER_BRIDGE", "DOCKER_TLS_VERIFY")
"""Passed on, beside all that begins with `WEAVE_`."""
IN_USE = ("created", "running", "paused", "restarting")
"""States of a container that is an agent, or will be."""
GONE = "gone"
LABEL = "weavenet.peer"
"""Containers that have it are ours."""
POLL_S = 0.05
LOG_LINES = 10
PASSING = (409, 500)
"""Docker's answers while a container is being started again or removed; a moment later the request may succeed."""


class Found(NamedTuple):
    """A container that was launched here."""

    docker: str
    """Path of its Docker's socket."""
    name: str
    """Its name."""
    key: str
    """Path of the file with the key that was made of the password; there is none without a password."""

    @property
    def address(self) -> str:
        """Where its Docker is asked."""
        return f"unix://{self.docker}"


def image(env: Mapping[str, str]) -> str:
    """Return the name of the image. Source: Weave Net."""
    return f"{env.get('DOCKERHUB_USER') or 'weavenet'}/weave:{env.get('WEAVE_VERSION') or VERSION}"


def find(runtime: Path) -> Found | None:
    """Return the container that was launched with this directory; None if none was. Raises: LaunchError."""
    try:
        return Found(**json.loads((runtime / MARKER).read_text()))
    except FileNotFoundError:
        return None
    except (OSError, ValueError, TypeError) as error:
        text = f"{runtime / MARKER} cannot be read: {error}; remove it if no agent runs in Docker"
        raise LaunchError(text) from error


def clear(runtime: Path) -> None:
    """Remove the remains of a container that has ended. Raises: LaunchError when it has not, DockerError."""
    found = find(runtime)
    if found is None:
        return
    state = _state(found)
    if state in IN_USE:
        text = f"Container {found.name} is {state}; you can stop it with 'weave stop' and then launch again."
        raise LaunchError(text)
    _remove(found, runtime)


def end(runtime: Path) -> bool:
    """End the agent and remove its container; nothing of the network changes. False if it is none.

    Raises: Failure.
    """
    try:
        found = find(runtime)
        if found is None:
            return False
        if _state(found) in IN_USE:
            _end_agent(found)
        _remove(found, runtime)
    except (LaunchError, DockerError) as error:
        raise Failure(str(error)) from error
    return True


def launch(settings: Settings, words: Sequence[str], env: Mapping[str, str], key: bytes | None) -> str:
    """Start the agent in a container and wait until it works; return the container's id.

    `words` are the options of `weave launch`; `key` is the stretched password, None for none. Raises: LaunchError,
    DockerError, OSError.
    """
    docker = _docker(settings, env)
    for directory in (settings.runtime, settings.data):
        directory.mkdir(parents=True, exist_ok=True, mode=0o700)
    with saved_config.container_key(settings.data, settings.runtime, key) as key_file:
        found = Found(docker, env.get("WEAVE_CONTAINER_NAME") or NAME, str(key_file))
        return _run(settings, words, env, found, has_key=key is not None)


def typed_options(words: Sequence[str]) -> list[str]:
    """Return the launch arguments that resulted in these arguments of an agent, which may be in a container."""
    is_ours = list(words[:6:2]) == ["--name", "--nickname", "--resolv-conf"] and words[5].startswith(f"{HOST}/")
    return [OPTION, *words[6:]] if is_ours else list(words)


def _run(settings: Settings, words: Sequence[str], env: Mapping[str, str], found: Found, *, has_key: bool) -> str:
    """Create and start the container, and remove it if the agent does not start. Raises: as `launch`."""
    ready = settings.runtime / READY
    ready.unlink(missing_ok=True)
    information = ask(found.address, "GET", "/info")
    body = description(settings, words, env, found, str(information["DockerRootDir"]), has_key=has_key)
    # Done first, because a failure below may leave a container behind.
    (settings.runtime / MARKER).write_text(json.dumps(found._asdict()))
    try:
        container = _create(found, body)
        ask(found.address, "POST", f"/containers/{container}/start")
        _await(found.address, container, ready)
    except BaseException:
        with contextlib.suppress(LaunchError, DockerError):
            _remove(found, settings.runtime)
        raise
    return container


def description(
    settings: Settings, words: Sequence[str], env: Mapping[str, str], found: Found, root: str, *, has_key: bool
) -> dict[str, Any]:
    """Return the container, as Docker's API wants it described."""
    told = [READY_FILE, str(settings.runtime / READY)]
    if has_key:
        told += [KEY_FILE_OPTION, found.key]
    # Within the container, machine and host name could not be told, nor resolv.conf be seen to change.
    resolv_conf = os.path.realpath(settings.name_server.resolv_conf)
    told += ["--name", settings.config.peer, "--nickname", settings.config.nickname]
    told += ["--resolv-conf", f"{HOST}{resolv_conf}"]
    passed = {name: value for name, value in env.items() if name.startswith("WEAVE_") or name in CONTAINER_ENVIRONMENT}
    passed |= {"WEAVE_RUNTIME_DIR": str(settings.runtime.absolute()), "WEAVE_DATA_DIR": str(settings.data.absolute())}
    passed[MARKER_VARIABLE] = json.dumps(found._asdict())
    passed.pop(VARIABLE, None)
    mounts = [_mount(path) for path in sorted(set(_directories(settings, found.docker, root)))]
    mounts.append(_mount(os.path.dirname(resolv_conf), HOST, is_read_only=True))
    if settings.proxy is not None and settings.proxy.tls is not None:
        mounts += [_mount(file, is_read_only=True) for file in settings.proxy.tls if file]
    devices = [{"PathOnHost": TUN, "PathInContainer": TUN, "CgroupPermissions": "rwm"}] if os.path.exists(TUN) else []
    return {
        "Image": image(env),
        "Cmd": ["agent", *told, *words],
        "Env": [f"{name}={value}" for name, value in sorted(passed.items())],
        "Labels": {LABEL: settings.config.peer},
        "WorkingDir": os.getcwd(),
        "HostConfig": {
            "NetworkMode": "host",
            "PidMode": "host",
            # With userns-remap, Docker shares these two namespaces only outside the remapped user namespace.
            "UsernsMode": "host",
            "CapDrop": ["ALL"],
            "CapAdd": list(CAPABILITIES),
            # Their profiles forbid entering namespaces and loading eBPF; /proc/sys must be writable.
            "SecurityOpt": ["seccomp=unconfined", "apparmor=unconfined", "label=disable"],
            "MaskedPaths": [],
            "ReadonlyPaths": [],
            "Devices": devices,
            "Ulimits": limits(os.uname().release),
            "Mounts": mounts,
            "RestartPolicy": {"Name": "no" if "--no-restart" in words else "always"},
        },
    }


def limits(release: str) -> list[dict[str, object]]:
    """Return the container's resource limits for a kernel release.

    Linux 5.10 counts eBPF maps as locked memory. Later kernels need no limit raised, and not every daemon may do that.
    """
    return [{"Name": "memlock", "Soft": -1, "Hard": -1}] if release.startswith("5.10.") else []


def _docker(settings: Settings, env: Mapping[str, str]) -> str:
    """Return the path of Docker's socket. Raises: LaunchError."""
    address = settings.proxy.docker if settings.proxy is not None else env.get("DOCKER_HOST") or ""
    if not address or address == f"unix://{settings.runtime}/weave.sock":
        address = DOCKER_ADDRESS
    if not address.startswith("unix://"):
        raise LaunchError(f"--container works only with Docker on this host, on a Unix socket, not {address}")
    return address.removeprefix("unix://")


def _directories(settings: Settings, docker: str, root: str) -> Iterator[str]:
    """Yield the directories that the container has where the host has them."""
    yield str(settings.runtime.absolute())
    yield str(settings.data.absolute())
    # Of sockets the directory: a daemon that starts again makes another socket.
    yield os.path.dirname(os.path.realpath(docker))
    yield os.path.join(root, "containers")
    if os.path.isdir("/run/netns"):
        yield "/run/netns"
    for feature in settings.features:
        yield from feature.directories()
    for address in settings.proxy.listen if settings.proxy is not None else ():
        if address.startswith("unix://"):
            yield os.path.dirname(os.path.realpath(address.removeprefix("unix://")))


def _mount(path: str, below: Path | None = None, *, is_read_only: bool = False) -> dict[str, Any]:
    """Return a bind mount of a host's path, at the same path or that below another.

    What is mounted below it on the host comes and goes in the container, too, where the host's mounts are shared;
    elsewhere it is left out: the container would keep namespaces and file systems that have ended on the host.
    """
    options = {"Propagation": "rslave"} if _is_shared(path) else {"NonRecursive": True}
    target = path if below is None else f"{below}{path}"
    return {"Type": "bind", "Source": path, "Target": target, "ReadOnly": is_read_only, "BindOptions": options}


def _is_shared(path: str) -> bool:
    real = os.path.realpath(path)
    best, is_shared = "", False
    for line in Path("/proc/self/mountinfo").read_text().splitlines():
        fields = line.split()
        point, optional = fields[4], fields[6 : fields.index("-")]
        if len(point) >= len(best) and (point == "/" or f"{real}/".startswith(f"{point}/")):
            best, is_shared = point, any(tag.startswith(("shared:", "master:")) for tag in optional)
    return is_shared


def _path(found: Found) -> str:
    return f"/containers/{quote(found.name, safe='')}"


def _state(found: Found) -> str:
    """Return Docker's word for the state of a container; GONE if there is none, or only somebody else's of that name.

    Raises: DockerError.
    """
    try:
        there = ask(found.address, "GET", f"{_path(found)}/json")
    except Missing:
        return GONE
    return str(there["State"]["Status"]) if LABEL in (there["Config"]["Labels"] or {}) else GONE


def _end_agent(found: Found) -> None:
    """Have the agent end by itself, if Docker allows it and there is time. Raises: DockerError if Docker is silent."""
    try:
        # Otherwise Docker would start it again.
        _insist(lambda: ask(found.address, "POST", f"{_path(found)}/update", {"RestartPolicy": {"Name": "no"}}))
    except DockerError as error:
        if not error.status:
            raise
        return
    until, is_told = time.monotonic() + STOP_TIMEOUT_S, False
    while time.monotonic() < until and _state(found) == "running":
        is_told = is_told or _tell_agent()
        time.sleep(POLL_S)


def _tell_agent() -> bool:
    """Tell the agent that it is over, and not only another one coming: the plugin then takes Docker's network away.

    False if the agent has only just started, and does not listen yet.
    """
    try:
        ask_agent("POST", "/stop")
    except NotRunning:
        return False
    except AgentError:
        return True
    return True


def _remove(found: Found, runtime: Path) -> None:
    """Stop and remove a container. Raises: DockerError."""
    if _state(found) != GONE:
        # Somebody else may remove it at the same time.
        with contextlib.suppress(Missing):
            _insist(lambda: ask(found.address, "POST", f"{_path(found)}/stop?t={STOP_TIMEOUT_S:.0f}"))
            _insist(lambda: ask(found.address, "DELETE", f"{_path(found)}?force=true&v=true"))
    (runtime / MARKER).unlink(missing_ok=True)


def _insist(request: Callable[[], object]) -> None:
    """Send a request again as long as Docker refuses it for the moment only. Raises: Missing, DockerError."""
    until = time.monotonic() + STOP_TIMEOUT_S
    while True:
        try:
            request()
            return
        except DockerError as error:
            if error.status not in PASSING or time.monotonic() > until:
                raise
        time.sleep(POLL_S)


def _create(found: Found, body: Mapping[str, Any]) -> str:
    what = (found.address, "POST", f"/containers/create?name={quote(found.name, safe='')}", body)
    name = str(body["Image"])
    try:
        return str(ask(*what)["Id"])
    except Missing:
        _load(found, name)
    try:
        return str(ask(*what)["Id"])
    except Missing as error:
        raise LaunchError(_no_image(found, name)) from error


def _load(found: Found, name: str) -> None:
    """Give Docker the image that was made here. Raises: LaunchError when there is none, DockerError, OSError."""
    file = BUILD / f"weave-{name.rpartition(':')[2]}.tar"
    if not file.exists():
        raise LaunchError(_no_image(found, name))
    print(f"weave: Docker has no image {name} yet; loading {file}", file=sys.stderr, flush=True)
    load(found.address, file)


def _no_image(found: Found, name: str) -> str:
    text = f"there is no image {name} at {found.docker}: build it with 'make image'"
    return f"{text}, or load one with 'docker load -i', or launch without --container"


def _await(docker: str, container: str, ready: Path) -> None:
    """Wait until the agent says that it works. Raises: LaunchError with what it said instead, DockerError."""
    until, progress = time.monotonic() + READY_TIMEOUT_S, Progress(lambda: _log(docker, container, lines=1))
    while time.monotonic() < until:
        progress.report_if_slow()
        # The state is read before the message: if the container has ended by then, its message is complete.
        state = ask(docker, "GET", f"/containers/{container}/json")["State"]
        said = ready.read_text() if ready.exists() else ""
        if said.endswith("\n") and is_ready(said):
            return
        if said.endswith("\n"):
            raise LaunchError(said.strip())
        if state["Status"] != "running":
            raise LaunchError(
                "The weave container has died. Consult the container logs for further details: "
                f"{state['Error'] or _log(docker, container)}"
            )
        time.sleep(POLL_S)
    raise LaunchError(f"the agent was not ready within {READY_TIMEOUT_S:.0f} seconds: {_log(docker, container)}")


def _log(docker: str, container: str, lines: int = LOG_LINES) -> str:
    raw = ask_raw(docker, "GET", f"/containers/{container}/logs?stdout=1&stderr=1&tail={lines}")
    found = []
    while len(raw) >= 8:
        # Each piece has a head of eight bytes, four of them its size. Source: Docker's raw stream.
        size = int.from_bytes(raw[4:8], "big")
        found.append(raw[8 : 8 + size].decode("utf-8", "replace").strip())
        raw = raw[8 + size :]
    return "\n".join(found)
