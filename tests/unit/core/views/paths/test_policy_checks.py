"""Tests `weave why` on the paths through Docker's bridges, published ports and a container's own host."""

from dataclasses import replace
from unittest.mock import patch

import pytest

from core.attach.exposure import HOST_NETNS
from core.containers.description import Endpoint
from core.containers.published_ports import published_texts
from core.events import AttachRequested, PolicyExplain, PolicySet, ServiceSet
from core.facts.keys import home_key, underlay_key
from core.facts.types import HomeRecord, UnderlayRecord, put
from core.kernel.plan import EXPOSED
from core.policy.explain import parse_port
from core.services.status import EndpointStatus, ServiceStatus
from core.types import Address, Instant, address_of
from core.views.paths.host_ports import HostIndex, HostPorts
from core.views.paths.paths import Paths
from core.views.why.connection import explain_connection
from tests.unit.core.compose.compose_hosts import ComposeHosts
from tests.unit.core.containers.docker_host import DockerHost
from tests.unit.core.playbook import ME
from tests.unit.core.policy.policy_host import policy

HOST, LAN, API, RESOLVER = "192.168.1.2", "192.168.1.9", "198.51.100.7", "192.168.1.1"
RULES = {
    "podSelector": {},
    "ingress": [{"from": [{"ipBlock": {"cidr": "192.168.1.8/29"}}, {"ipBlock": {"cidr": "172.16.0.0/12"}}]}],
    "egress": [
        {"to": [{"ipBlock": {"cidr": cidr}} for cidr in (f"{API}/32", "172.17.0.3/32")]},
        {"ports": [{"port": 5432}]},
    ],
}


def host_with(document: str) -> DockerHost:
    """`web` and `db` are also on docker0, where `db` publishes a port, and `pod` is only on the overlay."""
    host = DockerHost(dns_server_addresses=("169.254.53.53",))
    bindings = {"web": (), "db": ("0.0.0.0 5432 80/tcp", ":: 5432 80/tcp", "127.0.0.1 9000 90/tcp")}
    for last, (name, published) in enumerate(bindings.items(), 2):
        bridge = Endpoint("bridge", f"e{last}", f"172.17.0.{last}/16", has_gateway=True, is_bridge=True)
        host.describe(name, endpoints=(bridge,), published=published)
    for name in (*bindings, "pod"):
        host.attach(name)
    host.replica.policy._context.publisher.publish(underlay_key(), UnderlayRecord((f"{HOST}/24",), 0, 1376))
    host.command(PolicySet((document,), "anna"))
    return host


@pytest.fixture(scope="module")
def covered() -> DockerHost:
    return host_with(policy("all", RULES))


@pytest.mark.parametrize(
    ("source", "target", "port", "outcome", "detail"),
    [
        ("web", API, "443", "allowed", "through Docker's bridge docker0"),
        ("web", LAN, "443", "denied", "egress of default/web"),
        ("web", HOST, "22", "denied", "egress of default/web"),
        ("web", "172.17.0.3", "80", "allowed", "ingress of default/db"),
        ("web", HOST, "5432", "allowed", "it arrives from 172.17.0.2, and no selector matches"),
        ("web", "127.0.0.1", "80", "allowed", "to itself"),
        ("web", "169.254.53.53", "53/udp", "allowed", "DNS queries are exempt"),
        ("web", "239.1.1.1", "5432", "allowed", "each receiver"),
        (LAN, "db", "80", "allowed", "publishes port 80 of name-db as port 5432"),
        (API, "db", "80", "denied", "ingress of default/db"),
        (API, HOST, "5432", "denied", "ingress of default/db"),
        (API, HOST, "5432/udp", "allowed", "not restricted"),
        (API, HOST, "9000", "allowed", "not restricted"),
        (API, "db", "90", "denied", "ingress of default/db"),
        ("2001:db8::1", "db", "80", "denied", "it arrives from 2001:db8::1"),
        ("127.0.0.1", "db", "90", "denied", "count as 127.0.0.1"),
        (HOST, "172.17.0.3", "80", "allowed", "only root's programs pass"),
        (HOST, "172.17.0.3", "90", "denied", "count as 127.0.0.1"),
        ("pod", HOST, "22", "denied", "egress of default/pod"),
        ("pod", HOST, "5432/udp", "denied", "egress of default/pod"),
        ("pod", HOST, "5432", "denied", "it arrives from 10.32.0.3"),
        ("pod", LAN, "22", "denied", "egress of default/pod"),
        (HOST, "pod", "22", "allowed", "always reaches its own containers"),
        (HOST, "db", "80", "allowed", "always reaches its own containers"),
    ],
)
def test_verdict_follows_the_path(
    covered: DockerHost, source: str, target: str, port: str, outcome: str, detail: str
) -> None:
    text = covered.command(PolicyExplain(source, target, port))
    assert text.partition(":")[0] == outcome, text
    assert detail in text


@pytest.mark.parametrize(
    ("peer", "outcomes"),
    [
        ({"ipBlock": {"cidr": "127.0.0.1/32"}}, ["allowed", "denied", "denied", "denied"]),
        ({"ipBlock": {"cidr": "2001:db8::/32"}}, ["denied", "allowed", "denied", "denied"]),
        ({"ipBlock": {"cidr": "172.16.0.0/12"}}, ["denied", "denied", "allowed", "allowed"]),
        ({"ipBlock": {"cidr": "172.18.0.0/16"}}, ["denied", "denied", "denied", "unknown"]),
        ({"podSelector": {}}, ["denied"] * 4),
    ],
)
def test_client_behind_dockers_proxy_is_judged_by_its_own_address(peer: dict[str, object], outcomes: list[str]) -> None:
    host = host_with(policy("all", {"podSelector": {}, "ingress": [{"from": [peer]}]}))
    host.describe("pod", endpoints=(Endpoint("docker_gwbridge", has_gateway=True, is_bridge=True),))
    paths = (("127.0.0.1", "db"), ("2001:db8::1", "db"), ("web", HOST), ("pod", HOST))
    assert [host.command(PolicyExplain(*path, "5432")).partition(":")[0] for path in paths] == outcomes


@pytest.fixture(scope="module")
def two_hosts() -> ComposeHosts:
    """`db` publishes a port on `vps`, which is `HOST`. `near` runs there too, and `far` on `home`, which is `LAN`."""
    hosts = ComposeHosts()
    bridge = Endpoint("bridge", "e1", "172.17.0.2/16", has_gateway=True, is_bridge=True)
    hosts.vps.describe("db", endpoints=(bridge,), published=("0.0.0.0 5432 80/tcp",))
    for last, (host, name) in enumerate(((hosts.vps, "db"), (hosts.vps, "near"), (hosts.home, "far")), 2):
        host.attach(name, addresses=(f"10.2.0.{last}/24",))
    for host, address in ((hosts.vps, HOST), (hosts.home, LAN)):
        host.replica.policy._context.publisher.publish(underlay_key(), UnderlayRecord((f"{address}/24",), 0, 1376))
    hosts.vps.command(PolicySet((policy("all", RULES),), "anna"))
    hosts.wait()
    return hosts


@pytest.mark.parametrize(
    ("source", "target", "port", "verdict", "detail"),
    [
        ("near", HOST, "22", "denied", "egress of default/near"),
        ("far", LAN, "22", "denied", "egress of default/far"),
        ("near", LAN, "22", "denied", "egress of default/near"),
        ("far", HOST, "22", "denied", "egress of default/far"),
        ("near", HOST, "5432", "denied", "it arrives from 10.2.0.3"),
        ("far", HOST, "5432", "allowed", f"it arrives from {LAN}"),
    ],
)
def test_verdict_depends_on_the_host_of_the_source(
    two_hosts: ComposeHosts, source: str, target: str, port: str, verdict: str, detail: str
) -> None:
    text = two_hosts.vps.command(PolicyExplain(source, target, port))
    assert (text.partition(":")[0], detail in text) == (verdict, True), text


def host_with_many_bindings(document: str) -> DockerHost:
    """`db` publishes 8001 to 8020 in both families, and so has 40 bindings. `pod` is only on the overlay."""
    host = host_with(document)
    bindings = [(address, str(8000 + port), f"{port}/tcp") for port in range(1, 21) for address in ("0.0.0.0", "::")]
    bridge = Endpoint("bridge", "e3", "172.17.0.3/16", has_gateway=True, is_bridge=True)
    host.describe("db", endpoints=(bridge,), published=published_texts(bindings))
    return host


@pytest.mark.parametrize(
    ("source", "target", "port", "outcome", "is_noted"),
    [
        (API, HOST, "8016", "denied", False),
        (API, HOST, "8016/udp", "unknown", True),
        (API, HOST, "8020", "unknown", True),
        (API, HOST, "22", "allowed", False),
        ("pod", HOST, "8020", "unknown", True),
        ("127.0.0.1", "db", "20", "unknown", True),
        (API, "db", "8020", "denied", True),
        ("pod", "db", "8020", "denied", False),
    ],
)
def test_port_beyond_the_described_bindings_is_not_taken_for_unpublished(
    source: str, target: str, port: str, outcome: str, is_noted: bool
) -> None:
    host = host_with_many_bindings(policy("closed", {"podSelector": {}}))
    text = host.command(PolicyExplain(source, target, port))
    assert (text.partition(":")[0], "only the first 32 port bindings of name-db" in text) == (outcome, is_noted), text


def test_undescribed_bindings_do_not_matter_without_a_policy_for_their_container() -> None:
    host = host_with_many_bindings(policy("other", {"podSelector": {"matchLabels": {"app": "other"}}}))
    for source in (API, "pod"):
        assert host.command(PolicyExplain(source, HOST, "8020")).startswith("allowed")


def test_two_hosts_that_publish_one_port_each_lead_to_their_own_container() -> None:
    hosts = ComposeHosts()
    bridge = Endpoint("bridge", "e1", "172.17.0.2/16", has_gateway=True, is_bridge=True)
    publishers = ((hosts.vps, HOST, "near"), (hosts.home, LAN, "far"))
    for last, (host, address, name) in enumerate(publishers, 2):
        host.describe(name, endpoints=(bridge,), published=("0.0.0.0 5432 80/tcp",))
        host.attach(name, addresses=(f"10.2.0.{last}/24",))
        host.replica.policy._context.publisher.publish(underlay_key(), UnderlayRecord((f"{address}/24",), 0, 1376))
    hosts.vps.command(PolicySet((policy("all", RULES),), "anna"))
    hosts.wait()
    for _, address, name in publishers:
        assert f"port 80 of name-{name} as port 5432" in hosts.vps.command(PolicyExplain(API, address, "5432"))


@pytest.mark.parametrize("has_policy", [False, True])
@pytest.mark.parametrize("client", ["near", "far"])
def test_host_with_an_address_only_for_services_admits_only_their_ports(client: str, has_policy: bool) -> None:
    hosts, own = ComposeHosts(), ("10.72.1.1/24",)
    hosts.vps.attach("near", addresses=("10.72.1.7/24",))
    hosts.home.attach("far", addresses=("10.72.1.8/24",))
    hosts.vps.send_request(lambda it: AttachRequested(it, *EXPOSED, HOST_NETNS, own, False, is_closed=True))
    if has_policy:
        hosts.vps.command(PolicySet((policy("open", {"podSelector": {}, "ingress": [{}]}),), "anna"))
    hosts.vps.command(ServiceSet("web", "export", "8080", (), ("10.72.1.7:80",)))

    def verdicts() -> list[str]:
        hosts.wait()
        answers = (hosts.vps.command(PolicyExplain(client, "10.72.1.1", port)) for port in ("22", "8080"))
        return [text.partition(":")[0] for text in answers]

    assert verdicts() == ["not exposed", "allowed"]
    hosts.vps.send_request(lambda it: AttachRequested(it, *EXPOSED, HOST_NETNS, own, False))
    assert verdicts() == ["allowed", "allowed"]


def test_only_the_hosts_dns_servers_are_exempt(covered: DockerHost) -> None:
    def verdict(target: str, port: str) -> str:
        return explain_connection(
            covered.replica.snapshot(Instant(0, 0)), "web", target, port, resolvers=(RESOLVER,)
        ).text.partition(":")[0]

    asked = ((RESOLVER, "53/udp"), (RESOLVER, "53"), (RESOLVER, "53/sctp"), (RESOLVER, "54"), (LAN, "53/udp"))
    assert [verdict(*item) for item in asked] == ["allowed", "allowed", "denied", "denied", "denied"]


def test_sidecar_takes_the_routes_of_its_owner() -> None:
    host = host_with(policy("all", RULES))
    host.describe("sidecar", network_owner="web")
    text = host.command(PolicyExplain("name-sidecar", LAN, "443"))
    assert text.startswith("denied")
    assert "through Docker's bridge docker0" in text


@pytest.mark.parametrize(
    ("client", "is_kept", "ports", "verdict", "detail"),
    [
        (LAN, True, (80,), "allowed", f"it arrives from {LAN}"),
        (API, True, (80,), "denied", f"it arrives from {API}"),
        ("web", True, (80,), "denied", "it arrives from 10.32."),
        (LAN, False, (80,), "denied", "it arrives from 10.32."),
        (API, False, (80, 81), "allowed", "connections to 1 of its 2 endpoints are denied"),
        (API, False, (80, 81, 82), "allowed", "connections to 2 of its 3 endpoints are denied"),
    ],
)
def test_export_is_followed_to_its_endpoints(
    client: str, is_kept: bool, ports: tuple[int, ...], verdict: str, detail: str
) -> None:
    host = host_with(policy("all", {**RULES, "ingress": [*RULES["ingress"], {"ports": [{"port": 81}]}]}))
    host.send_request(lambda request: AttachRequested(request, *EXPOSED, HOST_NETNS, (), False))
    (pod,) = host.replica.policy.tables.classes.workloads[ME, "pod"].addresses
    text = explain_export(host, client, *((pod, port) for port in ports), is_kept=is_kept)
    assert (text.partition(":")[0], detail in text) == (verdict, True), text


@pytest.mark.parametrize(("endpoint", "gateway"), [("10.2.1.7", "10.2.1.1"), ("10.2.2.7", "10.2.2.1")])
def test_export_connects_from_the_hosts_address_in_the_subnet_of_the_endpoint(endpoint: str, gateway: str) -> None:
    host = host_with(policy("all", RULES))
    host.attach("server", addresses=(f"{endpoint}/24",))
    gateways = ("10.2.1.1/24", "10.2.2.1/24")
    host.send_request(lambda request: AttachRequested(request, *EXPOSED, HOST_NETNS, gateways, False))
    assert f"it arrives from {gateway}\n" in explain_export(host, LAN, (address_of(endpoint), 80))


@pytest.mark.parametrize(("port", "verdict"), [(5432, "allowed"), (80, "denied")])
def test_egress_rules_apply_to_the_endpoint_of_an_export_on_the_clients_own_host(port: int, verdict: str) -> None:
    host = host_with(policy("all", {**RULES, "ingress": [{}]}))
    text = explain_export(host, "pod", (address_of(host.attach("server")), port))
    assert (text.partition(":")[0], "egress of default/pod" in text) == (verdict, True), text


@pytest.mark.parametrize(
    ("is_in_range", "peer", "verdict"),
    [
        (True, {"podSelector": {}}, "allowed"),
        (False, {"podSelector": {}}, "denied"),
        (False, {"ipBlock": {"cidr": "10.62.104.0/22"}}, "allowed"),
    ],
)
def test_the_clients_own_host_takes_an_endpoint_outside_the_ip_range_for_external(
    is_in_range: bool, peer: dict[str, object], verdict: str
) -> None:
    host = host_with(policy("all", {"podSelector": {}, "ingress": [{}], "egress": [{"to": [peer]}]}))
    server = host.attach("server", addresses=() if is_in_range else ("10.62.104.7/22",))
    text = explain_export(host, "pod", (address_of(server), 80))
    assert (text.partition(":")[0], "connect to it directly" in text) == (verdict, verdict == "denied"), text


@pytest.mark.parametrize(
    ("universe", "verdict"), [("10.32.0.0/12,fd00::/64", "allowed"), ("", "denied"), ("malformed", "allowed")]
)
def test_the_range_that_the_clients_host_has_published_decides_what_is_external(universe: str, verdict: str) -> None:
    host = host_with(policy("all", {"podSelector": {}, "ingress": [{}], "egress": [{"to": [{"podSelector": {}}]}]}))
    server = address_of(host.attach("server"))
    host.replica.policy._context.write(put(home_key(), HomeRecord(universe, "")))
    assert explain_export(host, "pod", (server, 80)).startswith(verdict)


def test_the_clients_own_host_checks_the_port_of_the_endpoint() -> None:
    egress = [{"to": [{"ipBlock": {"cidr": "10.62.104.0/22"}}], "ports": [{"port": 80}]}]
    host = host_with(policy("all", {"podSelector": {}, "ingress": [{}], "egress": egress}))
    server = address_of(host.attach("server", addresses=("10.62.104.7/22",)))
    assert explain_export(host, "pod", (server, 80)).startswith("allowed")


def test_a_direct_connection_is_not_advised_if_it_is_denied_too() -> None:
    host = host_with(policy("all", {"podSelector": {}, "egress": [{"to": [{"podSelector": {}}]}]}))
    text = explain_export(host, "pod", (address_of(host.attach("server", addresses=("10.62.104.7/22",))), 80))
    assert text.startswith("denied")
    assert "connect to it directly" not in text


def test_a_host_without_an_ip_range_judges_by_the_range_of_the_clients_host() -> None:
    host = host_with(policy("all", {"podSelector": {}, "ingress": [{}], "egress": [{"to": [{"podSelector": {}}]}]}))
    server = address_of(host.attach("server"))
    snapshot = host.replica.snapshot(Instant(0, 0))
    # A dedicated relay has the same facts, but no range of its own.
    snapshot.context.config = replace(snapshot.context.config, universe=None)
    with patch.object(host.replica, "snapshot", return_value=snapshot):
        assert explain_export(host, "pod", (server, 80)).startswith("allowed")


@pytest.mark.parametrize("client", [LAN, "pod"])
def test_export_forwards_only_to_endpoints_of_the_clients_family(client: str) -> None:
    host = host_with(policy("all", {"podSelector": {}, "ingress": [{"ports": [{"port": 81}]}]}))
    host.attach("server", addresses=("10.2.1.7/24", "fd00::7/64"))
    text = explain_export(host, client, (address_of("10.2.1.7"), 80), (address_of("fd00::7"), 81), is_kept=True)
    assert text.startswith("denied"), text


def explain_export(host: DockerHost, client: str, *targets: tuple[Address, int], is_kept: bool = False) -> str:
    """Explain a connection to port 8080 of the host, which exports local endpoints with these addresses and ports."""
    snapshot = host.replica.snapshot(Instant(0, 0))
    endpoints = tuple(EndpointStatus(address, port, ME, "") for address, port in targets)
    export = ServiceStatus("web", "export", "tcp", 8080, (), (), "tcp", endpoints, "", 0, keeps_client_address=is_kept)
    snapshot = replace(snapshot, reported=replace(snapshot.reported, services=(export,)))
    return explain_connection(snapshot, client, HOST, "8080").text


@pytest.mark.parametrize("is_closed", [False, True])
@pytest.mark.parametrize(
    ("client", "server", "outer", "inner"),
    [
        (API, "10.72.1.7/24", "10.64.0.1/12", "10.72.1.1/24"),
        ("2001:db8::1", "fd00:0:0:1::7/64", "fd00::1/48", "fd00:0:0:1::1/64"),
    ],
)
def test_external_client_needs_a_host_that_exposes_the_targets_own_subnet(
    client: str, server: str, outer: str, inner: str, is_closed: bool
) -> None:
    host = DockerHost()
    host.attach("db", addresses=(server,))
    assert "no host exposes" in host.command(PolicyExplain(client, "db", "80"))
    host.send_request(lambda it: AttachRequested(it, *EXPOSED, HOST_NETNS, (outer,), False))
    host.send_request(lambda it: AttachRequested(it, *EXPOSED, HOST_NETNS, (inner,), False, is_closed=is_closed))
    text = host.command(PolicyExplain(client, "db", "80"))
    assert ("no host exposes" in text, "needs a route through" in text) == (is_closed, not is_closed), text
    assert "is fine" not in text


def test_external_client_of_a_published_port_needs_no_exposed_host(covered: DockerHost) -> None:
    assert "the network is fine" in covered.command(PolicyExplain(LAN, "db", "80"))
    assert "no host exposes" in covered.command(PolicyExplain(LAN, "db", "90"))


def test_address_that_two_hosts_share_means_the_sources_own_host() -> None:
    hosts = ComposeHosts()
    for last, (host, name) in enumerate(((hosts.vps, "near"), (hosts.home, "far")), 2):
        host.attach(name, addresses=(f"10.2.0.{last}/24",))
        host.replica.policy._context.publisher.publish(underlay_key(), UnderlayRecord((f"{HOST}/24",), 0, 1376))
    hosts.wait()
    for name, host in (("near", hosts.vps), ("far", hosts.home)):
        paths = Paths(hosts.vps.replica.snapshot(Instant(0, 0)))
        source = next(it for it in paths.containers if it.is_called(name))
        ports = HostPorts(paths.snapshot, HostIndex(paths.snapshot.facts, paths.containers), source, parse_port("22"))
        assert ports.host_with(address_of(HOST)) == host.replica.config.peer
