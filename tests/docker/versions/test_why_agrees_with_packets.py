"""Asks `weave why` about every kind of connection under random policies, and compares its verdict with real packets.

The connections are those that work without any policy, so a packet that does not arrive has been denied.
"""

from __future__ import annotations

import http.client
import json
import socket
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass
from itertools import product
from random import Random
from typing import Any
from urllib.parse import urlencode

import pytest

from tests.chaos.probes import Namespace
from tests.docker.versions.both_dockers import DOCKERS
from tests.docker.versions.docker_pair import ADDRESSES, address_of
from tests.docker.versions.newest_docker import pytestmark as pytestmark
from tests.docker.versions.policy_lab import (
    ANNOTATION,
    API,
    ELSEWHERE,
    HOSTS,
    HOSTS_IPV6,
    OTHER_PORT,
    OUTSIDE_IPV6,
    PORT,
    PolicyLab,
    namespace_of,
    network_policy,
    policy_lab,
)
from tests.support.docker_host import DockerHost, eventually

ROUNDS, THREADS = 8, 48
GROUP, GROUP_PORT = "239.255.0.1", 82
PUBLISHED, PROXIED_PUBLISHED, NEAR_EXPORT, FAR_EXPORT, IMPORT, KEEPING_EXPORT = range(8001, 8007)
BLOCKS = (
    *(f"{API}/32", "198.19.0.0/24", "198.18.9.0/30", f"{ADDRESSES[0]}/32", "198.18.10.0/24", "172.16.0.0/12"),
    *("127.0.0.1/32", "10.32.0.0/12", "224.0.0.0/4", "0.0.0.0/0", "::/0", "fd00:10:32::/64"),
)
KINDS = (
    "container",
    "IPv6",
    "host",
    "outside",
    "neighbour",
    "published",
    "named",
    "export",
    "kept",
    "import",
    "multicast",
)


@dataclass(frozen=True, slots=True)
class Client:
    name: str
    """Empty for a machine, which `weave why` knows by its address."""
    namespace: Namespace
    bound: tuple[str, str] = ("", "")
    """Its IPv4 and IPv6 source address, unless routes choose them."""


@dataclass(frozen=True, slots=True)
class Connection:
    kind: str
    client: Client
    address: str
    port: int
    protocol: str = "tcp"
    asked: tuple[str, int] | None = None
    """The target and port that the user names, if they differ."""

    def arrives(self, lab: PolicyLab, *, is_expected: bool) -> bool:
        kind = socket.SOCK_STREAM if self.protocol == "tcp" else socket.SOCK_DGRAM
        source, target = self.client.bound[":" in self.address], (self.address, self.port)
        return lab.arrives(self.client.namespace, target, kind, is_expected=is_expected, source=source)

    def why(self, host: DockerHost) -> str:
        target, port = self.asked or (self.address, self.port)
        query = urlencode({"from": self.client.name or self._source(), "to": target, "port": f"{port}/{self.protocol}"})
        with closing(http.client.HTTPConnection("localhost")) as connection:
            connection.sock = socket.socket(socket.AF_UNIX)
            connection.sock.connect(str(namespace_of(host).root / "run/weave/control.sock"))
            connection.request("GET", f"/policies/why?{query}")
            return connection.getresponse().read().decode()

    def _source(self) -> str:
        is_ipv6 = ":" in self.address
        with self.client.namespace.open_socket(
            socket.SOCK_DGRAM, family=socket.AF_INET6 if is_ipv6 else socket.AF_INET
        ) as sock:
            sock.bind((self.client.bound[is_ipv6], 0))
            sock.connect((self.address, self.port))
            return sock.getsockname()[0]


@pytest.fixture(scope="module", params=[*DOCKERS, *(f"{docker}-unproxied" for docker in DOCKERS)])
def lab(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[PolicyLab]:
    docker, _, mode = request.param.partition("-")
    options = ("--userland-proxy=false",) if mode else ()
    ranges = "--ipalloc-range=10.32.0.0/12,fd00:10:32::/64"
    with policy_lab(docker, tmp_path_factory.mktemp("why"), ranges, dockerd_options=options) as lab:
        yield lab


def start_containers(lab: PolicyLab) -> list[Client]:
    """Start containers of the plugin and the proxy, and one whose only interface is on the overlay, like a pod."""
    near, far = lab.hosts
    gateway = next(address for address in near("weave", "expose").split() if ":" not in address)
    far("weave", "expose")
    ports = (f"-p{PUBLISHED}:{PORT}", f"-p{PUBLISHED}:{PORT}/udp")
    namespaces = {
        "plugged": lab.run(near, "plugged", "--net=weave", "-lapp=a", *ports),
        "proxied": lab.run(near, "proxied", "-lapp=b", f"-p{PROXIED_PUBLISHED}:{PORT}", is_proxied=True),
        "beside": lab.run(near, "beside", "-lapp=a", is_proxied=True),
        "pod": lab.run(near, "pod", "--net=none", "-lapp=b", is_proxied=True),
        "remote": lab.run(far, "remote", "-lapp=b", *ports, is_proxied=True),
    }
    eventually(lambda: namespaces["pod"].overlay_addresses())
    near(
        "nsenter",
        f"--net=/proc/{namespaces['pod'].process.name}/ns/net",
        "ip",
        "route",
        "add",
        "default",
        "via",
        gateway,
    )
    near("weave", "service", "export", "near", str(NEAR_EXPORT), "--on=all", f"--to=plugged:{PORT}")
    near(
        "weave",
        "service",
        "export",
        "far",
        str(FAR_EXPORT),
        "--on=all",
        f"--to={overlay_addresses(far)['remote'][0]}:{PORT}",
    )
    near("weave", "service", "export", "keeping", str(KEEPING_EXPORT), f"--to=beside:{PORT}", "--keep-client-address")
    near("weave", "service", "import", "api", f"{API}:{PORT}", f"--port={IMPORT}")
    eventually(lambda: all(host("weave", "service", "ls").count(": healthy") == 4 for host in lab.hosts))
    return [Client(name, namespace) for name, namespace in namespaces.items()]


def overlay_addresses(host: DockerHost) -> dict[str, list[str]]:
    """Return the addresses of a host's containers by name, and its own under the empty name, IPv4 first."""
    names = dict(line.split() for line in host("docker", "ps", "--format={{.ID}} {{.Names}}").splitlines())
    rows = (line.split() for line in host("weave", "ps").splitlines())
    return {names.get(row[0], ""): sorted(cidr.partition("/")[0] for cidr in row[2:]) for row in rows}


def join_group(lab: PolicyLab) -> None:
    """Receive multicast on the other host, which no ingress policy selects."""
    host = lab.hosts[1]
    sock = namespace_of(host).open_socket(socket.SOCK_DGRAM)
    sock.bind(("", GROUP_PORT))
    membership = socket.inet_aton(GROUP) + socket.inet_aton(overlay_addresses(host)[""][0])
    sock.setsockopt(socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP, membership)
    lab.servers.add(sock)


def candidates(lab: PolicyLab, containers: Sequence[Client]) -> Iterator[Connection]:
    """Yield connections from every end to every other, whether or not they can work."""
    hosts = [Client("", namespace_of(host)) for host in lab.hosts]
    outside = Client("", lab.outside, (ELSEWHERE, OUTSIDE_IPV6))
    known = [overlay_addresses(host) for host in lab.hosts]
    bridged = [address_of(lab.hosts[0], name, "bridge") for name in ("proxied", "beside")]
    for client in (*containers, *hosts):
        for name, addresses in (item for by_name in known for item in by_name.items() if item[0]):
            for address, (port, protocol) in product(addresses, ((PORT, "tcp"), (OTHER_PORT, "udp"))):
                if name != client.name:
                    yield Connection("IPv6" if ":" in address else "container", client, address, port, protocol)
    for client in containers:
        yield from (Connection("outside", client, address, PORT) for address in (API, ELSEWHERE))
        yield Connection("outside", client, API, OTHER_PORT, "udp")
        yield Connection("multicast", client, GROUP, GROUP_PORT, "udp")
        yield Connection("import", client, known[0][""][0], IMPORT)
    for client, address in ((containers[1], bridged[1]), (containers[2], bridged[0])):
        yield Connection("neighbour", client, address, PORT)
    for client in (*containers, *hosts, outside):
        addresses = HOSTS if client is outside else (*ADDRESSES, known[0][""][0], known[1][""][0])
        for address in addresses:
            yield Connection("host", client, address, PORT)
            yield from (Connection("export", client, address, port) for port in (NEAR_EXPORT, FAR_EXPORT))
            yield Connection("kept", client, address, KEEPING_EXPORT)
            if client not in hosts or address in ADDRESSES:
                yield from (Connection("published", client, address, port) for port in (PUBLISHED, PROXIED_PUBLISHED))
    yield Connection("published", outside, HOSTS[0], PUBLISHED, "udp")
    yield Connection("published", outside, HOSTS_IPV6[0], PUBLISHED)
    yield Connection("published", hosts[0], "127.0.0.1", PUBLISHED)
    yield from (Connection("named", outside, at[0], PUBLISHED, asked=("plugged", PORT)) for at in (HOSTS, HOSTS_IPV6))
    yield Connection("named", outside, HOSTS[1], PUBLISHED, asked=("remote", PORT))


def random_policies(seed: int) -> list[dict[str, Any]]:
    rng = Random(seed)

    def rules(key: str) -> list[dict[str, Any]]:
        peers = [{"podSelector": {"matchLabels": {"app": app}}} for app in "aabb"]
        peers += [{"ipBlock": {"cidr": block}} for block in BLOCKS]
        ports = ([], [], [{"port": PORT}], [{"port": OTHER_PORT, "protocol": "UDP"}], [{"port": PUBLISHED}])
        return [{key: rng.sample(peers, 2), "ports": rng.choice(ports)} for _ in range(rng.randint(0, 3))]

    policies = []
    for app, (direction, key) in product("ab", (("ingress", "from"), ("egress", "to"))):
        if rng.random() < 0.65:
            spec = {direction: rules(key)}
            policies.append(network_policy(f"{app}-{direction}", {"app": app}, is_annotated=rng.random() < 0.8, **spec))
    deny = {"action": "Deny", "to": [{"networks": [rng.choice(BLOCKS)]}]}
    cluster = {
        "apiVersion": "policy.networking.k8s.io/v1alpha2",
        "kind": "ClusterNetworkPolicy",
        "metadata": {"name": "admin", "annotations": ANNOTATION if rng.random() < 0.3 else {}},
        "spec": {"tier": "Admin", "priority": 1, "subject": {"namespaces": {}}, "egress": [deny]},
    }
    return [*policies, cluster] if not policies or rng.random() < 0.3 else policies


def test_why_says_what_packets_do(lab: PolicyLab) -> None:
    connections = list(candidates(lab, start_containers(lab)))
    join_group(lab)
    verdicts: set[tuple[str, bool]] = set()
    with ThreadPoolExecutor(THREADS) as pool:
        works = list(pool.map(lambda connection: connection.arrives(lab, is_expected=True), connections))
        connections = [connection for connection, is_working in zip(connections, works, strict=True) if is_working]
        for seed in range(ROUNDS):
            lab.enforce(*(policies := random_policies(seed)))
            answers = [connection.why(lab.hosts[0]) for connection in connections]
            claims = [answer.startswith("allowed") for answer in answers]
            arrived = pool.map(
                lambda pair: pair[0].arrives(lab, is_expected=pair[1]), zip(connections, claims, strict=True)
            )
            wrong = []
            for connection, answer, is_allowed, has_arrived in zip(connections, answers, claims, arrived, strict=True):
                verdicts.add((connection.kind, has_arrived))
                # It does not know whether Docker has a userland proxy, nor the routes of other hosts, and says so.
                if has_arrived != is_allowed and not (is_allowed and "not all are allowed" in answer):
                    wrong.append(f"{connection.kind} {'arrives' if has_arrived else 'is dropped'}, but:\n{answer}")
            assert not wrong, "\n".join((f"seed {seed}:", *map(json.dumps, policies), *wrong))
    assert verdicts == set(product(KINDS, (True, False)))
