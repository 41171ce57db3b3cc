"""The ways to attach a container, and Docker's view of the containers, with which the network must agree."""

from dataclasses import dataclass

from tests.chaos.probes import Namespace, get_json
from tests.support.busybox import IMAGE
from tests.support.docker_host import PROXY

ROLES = ("web", "db")
"""A container's role is a label, and a DNS name that it shares. The policy lets only `web` connect to `db`."""
LABELS = "chaos."
PORT = 80
NAMED = "app"
"""A network of the driver `weavenet`."""


@dataclass(frozen=True, slots=True)
class Attachment:
    """A way to put a container on the overlay network."""

    client: str
    options: str
    """For `docker run`. They also register the name `{role}`."""
    network: str | None
    """The Docker network, if Docker knows the container's overlay address."""


ATTACHMENTS = {
    "plugin": Attachment("docker", "--net=weave --network-alias={role}", "weave"),
    "named": Attachment("docker", f"--net={NAMED} --network-alias={{role}}", NAMED),
    "proxy": Attachment(f"docker -H {PROXY}", "--hostname={role}.weave.local", None),
}


@dataclass(frozen=True, slots=True)
class Container:
    """A container as Docker reports it."""

    host: str
    name: str
    role: str
    attachment: str
    status: str
    networks: dict[str, str]
    """Its address on each Docker network."""
    namespace: Namespace
    dns_names: frozenset[str]
    """What Docker 25 and later answer for. After a rename and a crash, the default bridge has the previous name."""

    @property
    def is_attached(self) -> bool:
        """Whether it must be on the overlay network now."""
        network = ATTACHMENTS[self.attachment].network
        return self.status in ("running", "paused") and (network is None or network in self.networks)

    @property
    def network(self) -> str:
        """The network whose containers it reaches and resolves."""
        return ATTACHMENTS[self.attachment].network or "weave"

    @property
    def is_busy(self) -> bool:
        """Whether it is one of the containers that no command touches."""
        return "-busy-" in self.name


def run_command(name: str, attachment: str, role: str, restart: str) -> str:
    """Return the command that starts a web server in a new container."""
    kind = ATTACHMENTS[attachment]
    labels = f"-l {LABELS}role={role} -l {LABELS}attachment={attachment}"
    options = f"--name={name} {kind.options.format(role=role)} {labels} --restart={restart} --stop-timeout=1"
    return f"{kind.client} run -d {options} {IMAGE} httpd -f -p {PORT} -h /www"


def inspect_all(host: str, machine: Namespace) -> list[Container]:
    """Return all containers of a host. Raises: OSError."""
    containers, socket = [], machine.root / "run/docker.sock"
    for summary in get_json(socket, "/containers/json?all=1"):
        details = get_json(socket, f"/containers/{summary['Id']}/json")
        role, attachment = (details["Config"]["Labels"][LABELS + key] for key in ("role", "attachment"))
        endpoints = details["NetworkSettings"]["Networks"]
        if details["State"]["Running"]:
            # Docker still lists a network after `network connect` has failed (moby/moby#50945).
            endpoints = {name: endpoint for name, endpoint in endpoints.items() if endpoint["EndpointID"]}
        networks = {name: endpoint["IPAddress"] for name, endpoint in endpoints.items()}
        dns_names = frozenset(name for endpoint in endpoints.values() for name in endpoint.get("DNSNames") or ())
        status, namespace = details["State"]["Status"], Namespace(machine.root / f"proc/{details['State']['Pid']}")
        containers.append(
            Container(host, details["Name"][1:], role, attachment, status, networks, namespace, dns_names)
        )
    return sorted(containers, key=lambda container: container.name)
