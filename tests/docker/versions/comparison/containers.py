"""The running containers of a deployment, under identities that are the same in every deployment of its files."""

import http.client
import json
import socket
from collections import Counter
from collections.abc import Sequence
from contextlib import closing
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from tests.docker.versions.comparison.deployment import PROJECT, SERVICE, Json, Projects, networks_with
from tests.support.docker_host import DockerHost
from tests.support.timeouts import TIMEOUT_S

DOCKER_SOCKET = "run/docker.sock"


@dataclass(frozen=True, slots=True, order=True)
class Identity:
    """One replica of a service, counted across all hosts."""

    project: str
    service: str
    replica: int

    def __repr__(self) -> str:
        return f"{self.project}/{self.service}" + (f"#{self.replica}" if self.replica > 1 else "")


@dataclass(frozen=True, slots=True)
class Container:
    """A running container."""

    identity: Identity
    host: DockerHost
    details: Json = field(repr=False)
    """The output of `docker inspect`."""

    @property
    def name(self) -> str:
        return self.details["Name"].removeprefix("/")

    @property
    def hostname(self) -> str:
        return self.details["Config"]["Hostname"]

    @property
    def labels(self) -> dict[str, str]:
        return self.details["Config"]["Labels"]

    @property
    def is_sidecar(self) -> bool:
        return self.details["HostConfig"]["NetworkMode"].startswith("container:")

    @property
    def addresses(self) -> dict[str, str]:
        """Its address on each network, by the network's name. A sidecar has none of its own."""
        networks = self.details["NetworkSettings"]["Networks"]
        return {name: network["IPAddress"] for name, network in networks.items() if network["IPAddress"]}

    @property
    def namespace(self) -> Path:
        """The path of its network namespace."""
        return _root(self.host) / f"proc/{self.details['State']['Pid']}/ns/net"

    def is_internal(self, projects: Projects) -> bool:
        """Return whether all its networks are internal."""
        internal = networks_with(projects, self.identity.project, "internal")
        return bool(self.addresses) and all(name in internal for name in self.addresses)

    def dns_server(self) -> str:
        """Return the first server in its `resolv.conf`."""
        text = (_root(self.host) / self.details["ResolvConfPath"].lstrip("/")).read_text()
        return next(line.split()[1] for line in text.splitlines() if line.startswith("nameserver"))


def running_containers(hosts: Sequence[DockerHost]) -> dict[Identity, Container]:
    """Return the containers of all hosts."""
    containers, replicas = {}, Counter[tuple[str, str]]()
    for host in hosts:
        for summary in sorted(get(host, DOCKER_SOCKET, "/containers/json"), key=lambda summary: summary["Names"]):
            details = get(host, DOCKER_SOCKET, f"/containers/{summary['Id']}/json")
            service = (summary["Labels"][PROJECT], summary["Labels"][SERVICE])
            replicas[service] += 1
            identity = Identity(*service, replicas[service])
            containers[identity] = Container(identity, host, details)
    return dict(sorted(containers.items()))


def get(host: DockerHost, socket_path: str, route: str) -> Any:
    """Return the JSON response of Docker's API, or of our imitation, at a socket of a host."""
    with closing(http.client.HTTPConnection("docker")) as connection:
        connection.sock = socket.socket(socket.AF_UNIX)
        connection.sock.settimeout(TIMEOUT_S)
        connection.sock.connect(str(_root(host) / socket_path))
        connection.request("GET", route)
        response = connection.getresponse()
        body = response.read()
    assert response.status == 200, f"{host.name}: {socket_path}: {route}: {body!r}"
    return json.loads(body)


def _root(host: DockerHost) -> Path:
    return Path(f"/proc/{host.pid}/root")
