"""A second project with two replicas behind the proxy of a third, and containers in overlapping subnets."""

from collections.abc import Iterator
from itertools import permutations, product

from tests.docker.versions.docker_pair import address_of
from tests.docker.versions.policy_lab import API, HOSTS, OTHER_PORT, PORT, PolicyLab
from tests.docker.versions.why.attached import external_client, labels
from tests.docker.versions.why.connections import Client, Connection
from tests.docker.versions.why.placements import OURS
from tests.support.docker_host import eventually

BLOG, PROXY = "blog", "edge-traefik-1"
NESTED_SUBNET, NESTED = "10.47.1.0/24", {"inner1": "10.47.1.7", "inner2": "10.47.1.8"}
OVERLAPPING = {"wide": "10.47.1.129/12", "narrow": "10.47.1.130/25"}
"""Both addresses lie in `NESTED_SUBNET`, but only the first subnet contains the addresses of `NESTED`."""
PROXY_PORT, NESTED_EXPORT = 8201, 8202


def compose_labels(container: str) -> list[str]:
    project, service, _ = container.split("-")
    return [f"-lcom.docker.compose.{it}" for it in (f"project={project}", f"service={service}", "config-hash=0")]


def behind_proxy(lab: PolicyLab) -> Iterator[Connection]:
    """Start the proxy, and a replica on each host with a label of its own. Yield their connections."""
    near, far = lab.hosts
    for host in lab.hosts:
        host("docker", "network", "create", *OURS, "proxy")
    containers = (
        (near, PROXY, (f"-p{PROXY_PORT}:{PORT}",)),
        (near, f"{BLOG}-web-1", ("-lapp=a",)),
        (far, f"{BLOG}-web-2", ("-lapp=b",)),
    )
    addresses = {}
    for host, name, options in containers:
        client = Client(name, lab.run(host, name, "--net=proxy", *compose_labels(name), *options))
        addresses[client] = address_of(host, name, "proxy")
    eventually(lambda: all(client.name in near("weave", "ls") for client in addresses))
    yield from _among("shared", addresses)
    yield from (Connection("outside", client, API, PORT) for client in addresses)
    path = f"the published port {PROXY_PORT}/tcp of {PROXY}"
    yield Connection("published", external_client(lab), HOSTS[0], PROXY_PORT, reported_as=path)


def in_nested_subnet(lab: PolicyLab, outer: Client) -> Iterator[Connection]:
    """Start a container on each host, and export one. Yield their connections, and those that isolation drops."""
    near, addresses = lab.hosts[0], {}
    for host, app, (name, address) in zip(lab.hosts, "ab", NESTED.items(), strict=True):
        namespace = lab.run(host, name, f"-eWEAVE_CIDR=ip:{address}/24", *labels(app), is_proxied=True)
        addresses[Client(name, namespace)] = address
    near("weave", "service", "export", "nested", str(NESTED_EXPORT), f"--to={NESTED['inner2']}:{PORT}", "--masquerade")
    eventually(lambda: lab.reaches(lab.outside, HOSTS[0], NESTED_EXPORT))
    yield from _among("nested", addresses)
    yield from (Connection("isolated", outer, address, PORT) for address in NESTED.values())
    yield Connection("export", external_client(lab), HOSTS[0], NESTED_EXPORT, reported_as="the export nested to inner2")
    yield from _with_other_prefixes(lab, addresses)


def _with_other_prefixes(lab: PolicyLab, nested: dict[Client, str]) -> Iterator[Connection]:
    """Start the containers of `OVERLAPPING`. Yield their connections to each other, and to the nested subnet."""
    addresses = {}
    for host, app, (name, cidr) in zip(lab.hosts, "ba", OVERLAPPING.items(), strict=True):
        namespace = lab.run(host, name, f"-eWEAVE_CIDR=ip:{cidr}", *labels(app), is_proxied=True)
        addresses[Client(name, namespace)] = cidr.partition("/")[0]
    wide, narrow = addresses
    eventually(lambda: lab.reaches(wide.namespace, addresses[narrow], PORT))
    yield from _among("overlapping", addresses)
    for inner, address in nested.items():
        yield from _among("overlapping", {wide: addresses[wide], inner: address})
        yield Connection("isolated", inner, addresses[narrow], PORT)
        yield Connection("isolated", narrow, address, PORT)


def _among(kind: str, addresses: dict[Client, str]) -> Iterator[Connection]:
    for (client, server), (port, protocol) in product(permutations(addresses, 2), ((PORT, "tcp"), (OTHER_PORT, "udp"))):
        yield Connection(kind, client, addresses[server], port, protocol, server=server.name)
