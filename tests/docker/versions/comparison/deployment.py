"""Runs a directory of Compose files, either on one host as they are, or spread over several hosts on our networks.

Each `NAME.yaml` is the project NAME. Only the keys that concern networking are kept, and every service runs an idle
stand-in image, so any published file will do. These extensions are optional:

- `x-host` of a service: the host of its first replica, from 1. By default, services alternate between the hosts.
- `x-state` of a service: `unhealthy`, or `stopped` or `removed` after the project has started.
- `x-local` of a network: it remains a bridge of Docker's, so its services must have the same `x-host`.
"""

import json
import subprocess
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import yaml

from tests.docker.versions.docker_pair import Pair, reboot
from tests.support.busybox import IMAGE
from tests.support.docker_host import DockerHost, eventually

Json = dict[str, Any]
Projects = Mapping[str, Json]
"""The contents of the Compose files, by project name."""
Layout = Callable[[Projects, str], Json]
"""One way to move a project to our networks. It returns the `networks` of the project's override file."""

KEPT = (
    *("container_name", "dns", "domainname", "expose", "hostname", "labels", "links", "network_mode", "networks"),
    *("ports", "profiles", "x-host", "x-state"),
)
DIRECTORY = "/var/lib/comparison"
PROJECT, SERVICE = "com.docker.compose.project", "com.docker.compose.service"
SHARED_PREFIX = "traefik."


def _weave_and_weavemesh(projects: Projects, project: str) -> Json:
    """Replace the default network with `weave`, and give the others subnets far from the addresses in use on it."""
    names = sorted({name for other in projects for name in network_names(projects, other).values()})
    networks: Json = {}
    for key, name in network_names(projects, project).items():
        ipam = {"driver": "weavemesh", "config": [{"subnet": f"10.47.{names.index(name)}.0/24"}]}
        if key == "default":
            networks[key] = {"external": True, "name": "weave"}
        elif not (original := projects[project]["networks"][key]).get("x-local"):
            # Compose 1.29 replaces a network's definition instead of merging it.
            networks[key] = {**original, "driver": "weavemesh", "ipam": ipam}
    return networks


def _compose_override(projects: Projects, project: str) -> Json:
    """Return what `weave compose-override` prints, without the networks that stay on their host."""
    command = (Path(sys.executable).with_name("weave"), "compose-override")
    override = subprocess.run(
        command, input=json.dumps(projects[project]), stdout=subprocess.PIPE, text=True, check=True
    )
    local = [key for key, network in projects[project]["networks"].items() if network.get("x-local")]
    return {key: network for key, network in yaml.safe_load(override.stdout)["networks"].items() if key not in local}


LAYOUTS: dict[str, Layout] = {"weave": _weave_and_weavemesh, "weavenet": _compose_override}


def load(directory: Path) -> Projects:
    """Read the projects in a directory, and replace their programs with stand-ins."""
    projects = {}
    for path in sorted((*directory.glob("*.yaml"), *directory.glob("*.yml"))):
        file = yaml.safe_load(path.read_text())
        networks = {key: _project_network(key, value or {}) for key, value in (file.get("networks") or {}).items()}
        services = {name: _stand_in(service) for name, service in file["services"].items()}
        projects[path.stem] = {"services": services, "networks": networks}
    assert projects, f"{directory} has no Compose files"
    return projects


def network_names(projects: Projects, project: str) -> dict[str, str]:
    """Return Docker's name for each network of a project, by its key in the file."""
    networks = {"default": {}, **projects[project]["networks"]}
    return {key: network.get("name", f"{project}_{key}") for key, network in networks.items()}


def networks_with(projects: Projects, project: str, option: str) -> list[str]:
    """Return the names of a project's networks that have an option."""
    names = network_names(projects, project)
    return [names[key] for key, network in projects[project]["networks"].items() if network.get(option)]


def deploy(projects: Projects, hosts: Sequence[DockerHost], layout: Layout | None = None) -> None:
    """Start the projects, and wait until all services are in their final states. No layout means Docker's networks."""

    def deploy_on(index: int) -> None:
        host = hosts[index]
        program = ("docker", "compose") if host.succeeds("docker", "compose", "version") else ("docker-compose",)
        for project, file in projects.items():
            services = {name: _placement(file, name, index, len(hosts)) for name in file["services"]}
            override = {"services": services, "networks": layout(projects, project) if layout else {}}
            paths = (_write(host, project, file), _write(host, f"{project}.override", override))
            host(*program, "-p", project, *(f"--file={path}" for path in paths), "up", "-d")

    with ThreadPoolExecutor(len(hosts)) as pool:
        list(pool.map(deploy_on, range(len(hosts))))
    _settle(projects, hosts)


def deploy_with_compose_up(projects: Projects, pair: Pair) -> None:
    """Do the same with `weave compose-up`, then reboot a host, and update both as users do.

    The health of each project is compared with Docker's containers after each step.
    """

    def deploy_on(index: int) -> None:
        for number, (project, file) in enumerate(projects.items()):
            scales = [{name: _placement(file, name, at, 2)["scale"] for name in file["services"]} for at in (0, 1)]
            words = [f"{pair[at].name}={','.join(filter(scales[at].get, scales[at]))}" for at in (0, 1)]
            # A network with a fixed subnet stays a bridge.
            local = (key for key, network in file["networks"].items() if network.get("x-local"))
            networks = {
                key: {"ipam": {"config": [{"subnet": f"10.{100 + at}.{number}.0/24"}]}} for at, key in enumerate(local)
            }
            services = {name: {"scale": scale} for name, scale in scales[index].items() if scale}
            _write(pair[index], f"{project}/compose", file)
            _write(pair[index], f"{project}/compose.override", {"services": services, "networks": networks})
            pair[index]("env", "-C", f"{DIRECTORY}/{project}", "weave", "compose-up", *words, pair[0].name)

    with ThreadPoolExecutor(2) as pool:
        list(pool.map(deploy_on, (0, 1)))
    _check_health(projects, pair)
    reboot(pair, 1)
    _check_health(projects, pair)
    for host in pair:
        for project in projects:
            host("env", "-C", f"{DIRECTORY}/{project}", "docker", "compose", "up", "-d")
    _check_health(projects, pair)
    _settle(projects, pair)
    _check_health(projects, pair)


def _check_health(projects: Projects, pair: Pair) -> None:
    """Wait until both hosts call exactly the projects healthy of which Docker has a ready container of each service."""
    listing = f'--format={{{{.Label "{PROJECT}"}}}}/{{{{.Label "{SERVICE}"}}}}'
    requests = (
        f"busybox wget -qO /dev/null 'http://127.0.0.1:6784/healthz?project={it}' && echo {it}" for it in projects
    )
    script = "; ".join((*requests, "true"))

    def agrees() -> bool:
        filters = ("--filter=health=healthy", "--filter=health=none")
        ready = [name for host in pair for name in host("docker", "ps", listing, *filters).split()]
        healthy = [
            project
            for project, file in projects.items()
            if all(
                f"{project}/{name}" in ready or "profiles" in service or not service["scale"]
                for name, service in file["services"].items()
            )
        ]
        return all(host("sh", "-c", script).split() == healthy for host in pair)

    eventually(agrees, "the health of the projects")


def _settle(projects: Projects, hosts: Sequence[DockerHost]) -> None:
    for host in hosts:
        for state, command in (("stopped", ("stop",)), ("removed", ("rm", "-f"))):
            if containers := list(_in_state(projects, host, state)):
                host("docker", *command, *containers)
        eventually(lambda host=host: not host("docker", "ps", "-q", "--filter=health=starting"), "the health checks")


def _project_network(key: str, network: Json) -> Json:
    """Let the project create a network that is external in its file."""
    kept = {name: network[name] for name in ("name", "internal", "x-local") if name in network}
    return {"name": key, **kept} if network.get("external") else kept


def _stand_in(service: Json) -> Json:
    stand_in = {"labels": {f"{SHARED_PREFIX}enable": "true"}, **{key: service[key] for key in KEPT if key in service}}
    stand_in |= {"image": IMAGE, "command": ["sleep", "100000"], "stop_signal": "SIGKILL"}
    stand_in["scale"] = service.get("scale", service.get("deploy", {}).get("replicas", 1))
    stand_in["depends_on"] = list(service.get("depends_on", ()))
    is_unhealthy = service.get("x-state") == "unhealthy"
    if is_unhealthy or "healthcheck" in service:
        test = ["CMD", "sh", "-c", f"exit {int(is_unhealthy)}"]
        stand_in["healthcheck"] = {"test": test, "interval": "3s", "retries": 1}
    return stand_in


def _placement(file: Json, name: str, index: int, host_count: int) -> Json:
    """Return the override that starts only one host's replicas of a service."""
    service, first = file["services"][name], _first_host(file, name)
    scale = sum((first + replica) % host_count == index for replica in range(service["scale"]))
    # Compose 2 looks for the owner of a sidecar's namespace even if it starts no sidecar.
    return {"scale": 0, "network_mode": "none"} if not scale and "network_mode" in service else {"scale": scale}


def _first_host(file: Json, name: str) -> int:
    service = file["services"][name]
    mode, _, owner = service.get("network_mode", "").partition(":")
    if mode == "service":
        return _first_host(file, owner)
    return service.get("x-host", list(file["services"]).index(name) + 1) - 1


def _write(host: DockerHost, name: str, content: Json) -> str:
    path = f"{DIRECTORY}/{name}.yaml"
    host("sh", "-ec", 'mkdir -p "${0%/*}"; cat >"$0"', path, data=json.dumps(content).encode())
    return path


def _in_state(projects: Projects, host: DockerHost, state: str) -> Iterator[str]:
    for project, file in projects.items():
        for name, service in file["services"].items():
            if service.get("x-state") == state:
                filters = (f"--filter=label={PROJECT}={project}", f"--filter=label={SERVICE}={name}")
                yield from host("docker", "ps", "-q", *filters).split()
