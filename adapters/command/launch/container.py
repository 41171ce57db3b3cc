"""Starts and stops the agent as a Docker container (`weave launch --container`).

The container shares the host's network and PID namespaces. It is not privileged, and has only the `CAPABILITIES` listed
below. The agent's runtime directory is mounted at the same path as on the host, so `weave` commands reach the agent's
control socket as usual. This module uses only the standard library.
"""

import contextlib
import json
import os
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import quote

from adapters.command.common import send_request_raw as request_agent
from adapters.command.docker_queries import load, send_request, send_request_raw
from adapters.command.launch.daemon import READY_TIMEOUT_S, Progress, is_ready
from adapters.shared import saved_config
from adapters.shared.agent_client import AgentError, NotRunning
from adapters.shared.agent_process import MARKER, MARKER_VARIABLE, READY_FILE, STOP_TIMEOUT_S, LaunchError
from adapters.shared.command_line import Failure
from adapters.shared.docker.client import DockerError, Missing
from adapters.shared.launch.arguments import CONTAINER, NO_RESTART
from adapters.shared.options.settings import Settings, launch_arguments
from adapters.shared.password import KEY_FILE_OPTION, VARIABLE
from adapters.shared.polling import polls
from core.defaults import COMPOSE_DIRECTORY, DOCKER_ADDRESS, PROXY_SOCKET
from core.version import VERSION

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
    "NET_BIND_SERVICE",  # the DNS server's port 53
    "SYS_ADMIN",         # enter namespaces of containers, load eBPF
    "SYS_PTRACE",        # see the namespaces of containers' processes
    "CHOWN",             # give the proxy's socket the owner of Docker's
    "DAC_OVERRIDE",      # hosts files, in directories of other users
    "SETUID", "SETGID",  # drop root in the DNS server and the sleeve
    "KILL",              # signal them afterwards
    "SYS_NICE",          # raise the sleeve's scheduling priority
)
# fmt: on
TUN = "/dev/net/tun"
CONTAINER_ENVIRONMENT = ("DOCKER_HOST", "ORIG_DOCKER_HOST", "DOCKER_BRIDGE", "DOCKER_TLS_VERIFY")
"""Passed to the container, in addition to all variables that start with `WEAVE_`."""
IN_USE = ("created", "running", "paused", "restarting")
"""The states in which the container is running an agent, or is about to."""
GONE = "gone"
LABEL = "weavenet.peer"
"""This label identifies our container."""
POLL_S = 0.05
LOG_LINES = 10
PASSING = (409, 500)
"""Docker's statuses while a container is being restarted or removed; a retry may succeed."""


class AgentContainer(NamedTuple):
    """The agent's container, as recorded in a marker file in the runtime directory.

    A reboot deletes that file, so the agent writes it again when Docker restarts the container. All other state is
    queried from Docker each time.
    """

    docker: str
    """The path of the Docker daemon's socket."""
    name: str
    """Its name."""
    key: str
    """The path of the derived key, which exists only if there is a password."""

    @property
    def address(self) -> str:
        """The address of the Docker daemon."""
        return f"unix://{self.docker}"


def image(env: Mapping[str, str]) -> str:
    """Return the name of the image. Source: Weave Net."""
    return f"{env.get('DOCKERHUB_USER') or 'weavenet'}/weave:{env.get('WEAVE_VERSION') or VERSION}"


def find(runtime: Path) -> AgentContainer | None:
    """Return the container that was launched with this directory; None if none was. Raises: LaunchError."""
    try:
        return AgentContainer(**json.loads((runtime / MARKER).read_text()))
    except FileNotFoundError:
        return None
    except (OSError, ValueError, TypeError) as error:
        text = f"{runtime / MARKER} cannot be read: {error}; remove it if no agent runs in Docker"
        raise LaunchError(text) from error


def clear(runtime: Path) -> None:
    """Remove the agent's container if it has exited. Raises: LaunchError if it is still running, DockerError."""
    agent_container = find(runtime)
    if agent_container is None:
        return
    state = _state(agent_container)
    if state in IN_USE:
        text = f"Container {agent_container.name} is {state}; you can stop it with 'weave stop'."
        raise LaunchError(text)
    _remove(agent_container, runtime)


def end(runtime: Path) -> bool:
    """Stop the agent and remove its container, leaving the network intact. Return False if there is no container.

    Raises: Failure.
    """
    try:
        agent_container = find(runtime)
        if agent_container is None:
            return False
        if _state(agent_container) in IN_USE:
            _stop_agent(agent_container)
        _remove(agent_container, runtime)
    except (LaunchError, DockerError) as error:
        raise Failure(str(error)) from error
    return True


def launch(settings: Settings, args: Sequence[str], env: Mapping[str, str], key: bytes | None) -> str:
    """Start the agent in a container and wait until it is ready; return the container's ID.

    The password is not in the container's arguments or environment, because `docker inspect` shows both. Instead, the
    agent reads the derived key from a file at every start, including after a reboot. If a password was set and that
    file is missing, the agent does not start.

    `args` are the options of `weave launch`; `key` is the stretched password, None for none. Raises: LaunchError,
    DockerError, OSError.
    """
    docker = _docker(settings, env)
    for directory in (settings.runtime, settings.data):
        directory.mkdir(parents=True, exist_ok=True, mode=0o700)
    with saved_config.container_key(settings.data, settings.runtime, key) as key_file:
        agent_container = AgentContainer(docker, env.get("WEAVE_CONTAINER_NAME") or NAME, str(key_file))
        return _run(settings, args, env, agent_container, has_key=key is not None)


def typed_options(args: Sequence[str]) -> list[str]:
    """Return the launch arguments that resulted in these arguments of an agent, which may be in a container."""
    is_ours = list(args[:6:2]) == ["--name", "--nickname", "--resolv-conf"] and args[5].startswith(f"{HOST}/")
    return [CONTAINER, *args[6:]] if is_ours else list(args)


def _run(
    settings: Settings, args: Sequence[str], env: Mapping[str, str], agent_container: AgentContainer, *, has_key: bool
) -> str:
    """Create and start the container, and remove it if the agent does not start. Raises: as `launch`."""
    ready = settings.runtime / READY
    ready.unlink(missing_ok=True)
    info = send_request(agent_container.address, "GET", "/info")
    body = description(settings, args, env, agent_container, str(info["DockerRootDir"]), has_key=has_key)
    # Done first, because a failure below may leave a container behind.
    (settings.runtime / MARKER).write_text(json.dumps(agent_container._asdict()))
    try:
        container = _create(agent_container, body)
        send_request(agent_container.address, "POST", f"/containers/{container}/start")
        _wait_until_ready(agent_container.address, container, ready)
    except BaseException:
        with contextlib.suppress(LaunchError, DockerError):
            _remove(agent_container, settings.runtime)
        raise
    return container


def description(
    settings: Settings,
    args: Sequence[str],
    env: Mapping[str, str],
    agent_container: AgentContainer,
    root: str,
    *,
    has_key: bool,
) -> dict[str, Any]:
    """Return the body of the container create request."""
    internal_args = [READY_FILE, str(settings.runtime / READY)]
    if has_key:
        internal_args += [KEY_FILE_OPTION, agent_container.key]
    # Inside the container, the machine ID and hostname are unavailable, and changes to resolv.conf are invisible.
    resolv_conf = os.path.realpath(settings.dns_server.resolv_conf)
    internal_args += ["--name", settings.config.peer, "--nickname", settings.config.nickname]
    internal_args += ["--resolv-conf", f"{HOST}{resolv_conf}"]
    variables = {
        name: value for name, value in env.items() if name.startswith("WEAVE_") or name in CONTAINER_ENVIRONMENT
    }
    variables |= {
        "WEAVE_RUNTIME_DIR": str(settings.runtime.absolute()),
        "WEAVE_DATA_DIR": str(settings.data.absolute()),
    }
    variables[MARKER_VARIABLE] = json.dumps(agent_container._asdict())
    variables.pop(VARIABLE, None)
    mounts = [_mount(path) for path in sorted(set(_directories(settings, agent_container.docker, root)))]
    mounts.append(_mount(os.path.dirname(resolv_conf), HOST, is_read_only=True))
    if os.path.isdir(COMPOSE_DIRECTORY):
        mounts.append(_mount(COMPOSE_DIRECTORY, is_read_only=True))
    if settings.proxy is not None and settings.proxy.tls is not None:
        mounts += [_mount(file, is_read_only=True) for file in settings.proxy.tls if file]
    devices = [{"PathOnHost": TUN, "PathInContainer": TUN, "CgroupPermissions": "rwm"}] if os.path.exists(TUN) else []
    return {
        "Image": image(env),
        "Cmd": ["agent", *internal_args, *args],
        "Env": [f"{name}={value}" for name, value in sorted(variables.items())],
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
            "RestartPolicy": {"Name": "no" if launch_arguments(args).is_on(NO_RESTART) else "always"},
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
    if not address or address == f"unix://{settings.runtime}/{PROXY_SOCKET}":
        address = DOCKER_ADDRESS
    if not address.startswith("unix://"):
        raise LaunchError(f"--container works only with Docker on this host, on a Unix socket, not {address}")
    return address.removeprefix("unix://")


def _directories(settings: Settings, docker: str, root: str) -> Iterator[str]:
    """Yield the directories that are mounted at the same path in the container."""
    yield str(settings.runtime.absolute())
    yield str(settings.data.absolute())
    # Mount a socket's directory, because a restarted daemon creates a new socket.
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
    """Return a bind mount of a host path, at the same path or under the prefix `below`.

    Submounts propagate into the container if the host's mount is shared. Otherwise they are excluded, because the
    container would keep namespaces and file systems alive after the host has unmounted them.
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


def _path(agent_container: AgentContainer) -> str:
    return f"/containers/{quote(agent_container.name, safe='')}"


def _state(agent_container: AgentContainer) -> str:
    """Return the container's status; GONE if it does not exist, or an unrelated container has its name.

    Raises: DockerError.
    """
    try:
        inspected = send_request(agent_container.address, "GET", f"{_path(agent_container)}/json")
    except Missing:
        return GONE
    return str(inspected["State"]["Status"]) if LABEL in (inspected["Config"]["Labels"] or {}) else GONE


def _stop_agent(agent_container: AgentContainer) -> None:
    """Stop the agent gracefully, if Docker allows it in time. Raises: DockerError if Docker does not respond."""
    try:
        # Otherwise Docker would start it again.
        _retry(
            lambda: send_request(
                agent_container.address, "POST", f"{_path(agent_container)}/update", {"RestartPolicy": {"Name": "no"}}
            )
        )
    except DockerError as error:
        if not error.status:
            raise
        return
    is_stopping = False
    for _ in polls(STOP_TIMEOUT_S, POLL_S):
        if _state(agent_container) != "running":
            return
        is_stopping = is_stopping or _request_stop()


def _request_stop() -> bool:
    """Request a full stop rather than a restart, so that the plugin removes the default Docker network.

    Return False if the agent has only just started and is not listening yet.
    """
    try:
        request_agent("POST", "/stop")
    except NotRunning:
        return False
    except AgentError:
        return True
    return True


def _remove(agent_container: AgentContainer, runtime: Path) -> None:
    """Stop and remove a container. Raises: DockerError."""
    if _state(agent_container) != GONE:
        # Another process may remove it at the same time.
        with contextlib.suppress(Missing):
            _retry(
                lambda: send_request(
                    agent_container.address, "POST", f"{_path(agent_container)}/stop?t={STOP_TIMEOUT_S:.0f}"
                )
            )
            _retry(
                lambda: send_request(agent_container.address, "DELETE", f"{_path(agent_container)}?force=true&v=true")
            )
    (runtime / MARKER).unlink(missing_ok=True)


def _retry(request: Callable[[], object]) -> None:
    """Retry a request while Docker returns transient errors. Raises: Missing, DockerError."""
    for _ in polls(STOP_TIMEOUT_S, POLL_S):
        try:
            request()
            return
        except DockerError as error:
            if error.status not in PASSING:
                raise
    request()


def _create(agent_container: AgentContainer, body: Mapping[str, Any]) -> str:
    request = (agent_container.address, "POST", f"/containers/create?name={quote(agent_container.name, safe='')}", body)
    name = str(body["Image"])
    try:
        return str(send_request(*request)["Id"])
    except Missing:
        _load(agent_container, name)
    try:
        return str(send_request(*request)["Id"])
    except Missing as error:
        raise LaunchError(_no_image(agent_container, name)) from error


def _load(agent_container: AgentContainer, name: str) -> None:
    """Load the locally built image into Docker. Raises: LaunchError when there is none, DockerError, OSError."""
    file = BUILD / f"weave-{name.rpartition(':')[2]}.tar"
    if not file.exists():
        raise LaunchError(_no_image(agent_container, name))
    print(f"weave: Docker has no image {name} yet; loading {file}", file=sys.stderr, flush=True)
    load(agent_container.address, file)


def _no_image(agent_container: AgentContainer, name: str) -> str:
    text = f"there is no image {name} at {agent_container.docker}: build it with 'make image'"
    return f"{text}, or load one with 'docker load -i', or launch without --container"


def _wait_until_ready(docker: str, container: str, ready: Path) -> None:
    """Wait until the agent reports that it is ready. Raises: LaunchError with its error, DockerError."""
    progress = Progress(lambda: _log(docker, container, lines=1))
    for _ in polls(READY_TIMEOUT_S, POLL_S):
        progress.report_if_slow()
        # The state is read before the message: if the container has ended by then, its message is complete.
        state = send_request(docker, "GET", f"/containers/{container}/json")["State"]
        report = ready.read_text() if ready.exists() else ""
        if report.endswith("\n") and is_ready(report):
            return
        if report.endswith("\n"):
            raise LaunchError(report.strip())
        if state["Status"] != "running":
            raise LaunchError(
                "The weave container has died. Consult the container logs for further details: "
                f"{state['Error'] or _log(docker, container)}"
            )
    raise LaunchError(f"the agent was not ready within {READY_TIMEOUT_S:.0f} seconds: {_log(docker, container)}")


def _log(docker: str, container: str, lines: int = LOG_LINES) -> str:
    raw = send_request_raw(docker, "GET", f"/containers/{container}/logs?stdout=1&stderr=1&tail={lines}")
    messages = []
    while len(raw) >= 8:
        # Each frame has an eight-byte header, which ends with the payload size. Source: Docker's raw stream.
        size = int.from_bytes(raw[4:8], "big")
        messages.append(raw[8 : 8 + size].decode("utf-8", "replace").strip())
        raw = raw[8 + size :]
    return "\n".join(messages)
