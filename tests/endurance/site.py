"""A small site: three hosts, one behind NAT, with a Compose project, services, a policy and a dead name server."""

import json
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from tests.chaos.containers import ATTACHMENTS
from tests.chaos.hosts import Cluster, Host, boot
from tests.chaos.probes import Namespace, get_json
from tests.docker.versions.docker_pair import EXTERNAL
from tests.support.busybox import IMAGE
from tests.support.waiting import eventually

HOSTS = ("host1", "host2", "host3")
"""The second one is behind NAT."""
DEAD_SERVER = "198.18.53.9"
"""The first name server of every host. Its port is closed."""
PROJECT, PROJECT_NETWORK = "shop", "shop_default"
SERVICES = {"web": "host1", "idle": "host1", "db": "host2", "worker": "host3"}
"""The project's services, and their hosts."""
PLUGIN, PROXY = (f"{ATTACHMENTS[kind].client} run -d" for kind in ("plugin", "proxy"))
CONTAINERS = {
    "app": ("host1", f"{PLUGIN} --net=weave"),
    "queue": ("host1", f"{PLUGIN} --net=weave"),
    "api": ("host3", f"{PLUGIN} --net=weave"),
    "crawler": ("host2", PROXY),
    "mailer": ("host3", f"{PROXY} --dns={DEAD_SERVER} --dns={EXTERNAL}"),
    **{f"idle-{host}": (host, f"{PLUGIN} --net=weave") for host in HOSTS},
}
"""The other containers that run throughout, each with its host and the command that starts it."""
BYSTANDERS = ("idle", *(f"idle-{host}" for host in HOSTS))
EXPORTS = {8001: "queue", 8002: "api", 8003: "api"}
"""The ports that the first host forwards, each to the same port of a container."""
DB_PORTS = {"web": 50051, "worker": 5432}
"""The policy allows each client one port. One is above the client's own, which defeats a guess about who connected."""
MEMINFO = "MemTotal: 1000000 kB\nMemFree: 500000 kB\nMemAvailable: 500000 kB\n"
"""Tables are sized by the host's memory. Those of a small host fill within minutes."""
SLEEP = f"{IMAGE} sleep 1000000000"


@dataclass(frozen=True, slots=True)
class Site:
    """The machines, and the `weave` command that runs on them."""

    cluster: Cluster
    program: Path

    @property
    def hosts(self) -> dict[str, Host]:
        return self.cluster.hosts

    def weave(self, host: str, *args: str, data: bytes = b"") -> str:
        """Run a command that must succeed."""
        return self.hosts[host].machine(str(self.program), *args, data=data)

    def namespace(self, container: str) -> Namespace:
        """Return the namespace of one of `SERVICES` or `CONTAINERS`."""
        if container in SERVICES:
            return namespace_of(self.hosts[SERVICES[container]], f"{PROJECT}_{container}_1")
        return namespace_of(self.hosts[CONTAINERS[container][0]], container)

    def address(self, container: str) -> str:
        """Return a container's overlay address, as its own kernel reports it."""
        (address,) = self.namespace(container).overlay_addresses()
        return address


@contextmanager
def running_site(program: Path, directory: Path, *, is_encrypted: bool) -> Iterator[Site]:
    """Run the site, and leave its logs in `directory`."""
    with boot("installed", directory, ("nat",), None, HOSTS) as cluster:
        site = Site(cluster, program)
        cluster.router("ip", "addr", "add", DEAD_SERVER, "dev", "lo")
        # Docker's own DNS server would wait four seconds whenever the rate limit suppresses an ICMP error.
        cluster.router("sysctl", "net.ipv4.icmp_ratemask=0")
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda host: _launch(site, host, is_encrypted=is_encrypted), HOSTS))
        for host in HOSTS:
            _start_containers(site.hosts[host])
        site.weave(HOSTS[0], "policy", "apply", "-", data=json.dumps(_policy()).encode())
        for port, container in EXPORTS.items():
            site.weave(HOSTS[0], "service", "export", f"port{port}", str(port), "--to", f"{container}:{port}")
        yield site


def namespace_of(host: Host, container: str) -> Namespace:
    """Return the namespace of a running container."""
    details = get_json(host.namespace.root / "run/docker.sock", f"/containers/{container}/json")
    return Namespace(host.namespace.root / f"proc/{details['State']['Pid']}")


def _launch(site: Site, name: str, *, is_encrypted: bool) -> None:
    machine = site.hosts[name].machine
    machine("tee", "/run/resolv.conf", data=f"nameserver {DEAD_SERVER}\nnameserver {EXTERNAL}\n".encode())
    machine("sh", "-ec", "cat >/run/meminfo; mount --bind /run/meminfo /proc/meminfo", data=MEMINFO.encode())
    options = [f"--name=7e:00:00:00:00:0{name[-1]}", f"--nickname={name}", f"--ipalloc-init=consensus={len(HOSTS)}"]
    options += ["--password=Xq7-endurance-Lm2-Rv9"] if is_encrypted else []
    site.weave(name, "launch", *options, *([] if name == HOSTS[0] else [site.hosts[HOSTS[0]].address]))
    eventually(lambda: site.weave(name, "status", "connections").count("established") == len(HOSTS) - 1)


def _start_containers(host: Host) -> None:
    image, *command = SLEEP.split()
    project = {
        "version": "2.4",
        "services": {name: {"image": image, "command": command, "labels": {"role": name}} for name in SERVICES},
        "networks": {"default": {"driver": "weavenet", "ipam": {"driver": "null"}}},
    }
    services = [name for name, place in SERVICES.items() if place == host.name]
    host.machine("docker-compose", "-p", PROJECT, "-f", "-", "up", "-d", *services, data=json.dumps(project).encode())
    for name, (place, start) in CONTAINERS.items():
        if place == host.name:
            host.machine(*f"{start} --name={name} {SLEEP}".split())


def _policy() -> dict[str, object]:
    rules = [
        {"from": [{"podSelector": {"matchLabels": {"role": client}}}], "ports": [{"port": port}]}
        for client, port in DB_PORTS.items()
    ]
    return {
        "apiVersion": "networking.k8s.io/v1",
        "kind": "NetworkPolicy",
        "metadata": {"name": "db", "namespace": PROJECT},
        "spec": {"podSelector": {"matchLabels": {"role": "db"}}, "ingress": rules},
    }
