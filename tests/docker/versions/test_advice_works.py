"""Follows the advice of `weave why` and `weave service ls`, and checks the result with packets."""

import json
import re
import shlex
from collections.abc import Iterator

import pytest

from tests.docker.versions.docker_pair import address_of
from tests.docker.versions.newest_docker import pytestmark as pytestmark
from tests.docker.versions.policy_lab import API, ELSEWHERE, HOSTS, PORT, PolicyLab, network_policy, policy_lab
from tests.docker.versions.why.attached import overlay_addresses
from tests.docker.versions.why.neighbours import compose_labels
from tests.docker.versions.why.placements import OURS
from tests.support.docker_host import eventually
from tests.support.waiting import eventually_contains

NIGHTLY = pytest.mark.nightly("unit tests check the text of this advice")


@pytest.fixture(scope="module", params=[pytest.param("installed", marks=NIGHTLY)])
def lab(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[PolicyLab]:
    with policy_lab(request.param, tmp_path_factory.mktemp("advice")) as lab:
        yield lab


def quoted(text: str, start: str) -> list[list[str]]:
    """Return the commands or options in a text that begin with some words."""
    return [shlex.split(command) for command in re.findall(f"'({start}[^']*)'", text)]


def test_an_import_is_moved_to_the_network_of_its_clients(lab: PolicyLab) -> None:
    host, command = lab.hosts[0], ("weave", "service", "import", "nas", f"{API}:{PORT}")
    host("docker", "network", "create", *OURS, "store_default")
    app = lab.run(host, "store-app-1", "--net=store_default", *compose_labels("store-app-1"))
    assert "'--network store_default'" in host.try_run(*command).stderr
    advice = host("weave", "why", "store-app-1", f"nas:{PORT}")
    host(*quoted(advice, "weave service")[0])
    host(*command, *quoted(advice, "--network")[0])
    eventually_contains(lambda: host("weave", "why", "store-app-1", f"nas:{PORT}"), "allowed")
    eventually(lambda: any(lab.reaches(app, address) for address in app.resolve("nas")))
    host("weave", "service", "rm", "nas")


def test_an_external_bridge_is_replaced(lab: PolicyLab) -> None:
    near, far = lab.hosts
    names = {near: "edge-traefik-1", far: "blog-web-1"}
    for host, name in names.items():
        host("docker", "network", "create", "proxy")
        lab.run(host, name, "--net=proxy", *compose_labels(name))
    eventually_contains(lambda: near.try_run("weave", "why", "traefik", f"web:{PORT}").stdout, "is external")
    advice, namespaces = near("weave", "why", "traefik", f"web:{PORT}"), {}
    for host, name in names.items():
        host("docker", "rm", "-f", name)
        for command in quoted(advice, "docker network"):
            host(*command)
        namespaces[host] = lab.run(host, name, "--net=proxy", *compose_labels(name))
    eventually(lambda: lab.reaches(namespaces[near], address_of(far, names[far], "proxy")))


def test_a_blocked_export_admits_only_the_clients_that_its_policy_names(lab: PolicyLab) -> None:
    host, office, stranger = lab.hosts[0], API, ELSEWHERE
    name = "default-grafana-1"
    lab.run(host, name, "--net=weave", "-lapp=grafana", *compose_labels(name))
    lab.enforce(
        network_policy("office", {"app": "grafana"}, ingress=[{"from": [{"ipBlock": {"cidr": f"{office}/32"}}]}])
    )
    command = ("weave", "service", "export", "dashboard", "3000", f"--to={name}:{PORT}")
    host(*command, "--masquerade")
    eventually_contains(lambda: host("weave", "service", "ls"), "export it again with --keep-client-address")
    assert host(*quoted(host("weave", "service", "ls"), "weave why")[0]).startswith("denied")
    host(*command, "--keep-client-address")
    eventually(lambda: lab.reaches(lab.outside, HOSTS[0], 3000, source=office))
    assert lab.is_denied(lab.outside, HOSTS[0], 3000, source=stranger)
    eventually_contains(lambda: host("weave", "policy", "drops", "grafana"), stranger)


def test_a_client_with_an_egress_policy_reaches_the_endpoint_of_its_hosts_export(lab: PolicyLab) -> None:
    """The endpoint is outside the IP range, so the client's host takes it for an external address."""
    host, names = lab.hosts[0], ("default-till-1", "default-stock-1")
    gateway, addresses = "10.2.1.1", ("10.2.1.2", "10.2.1.3")
    client, _ = (
        lab.run(host, name, f"-eWEAVE_CIDR=ip:{address}/24", f"-lapp={name}", is_proxied=True)
        for name, address in zip(names, addresses, strict=True)
    )
    host("weave", "expose", f"{gateway}/24")
    host("weave", "service", "export", "stock", "3100", f"--to={addresses[1]}:{PORT}")
    eventually(lambda: lab.reaches(lab.outside, HOSTS[0], 3100))
    server = addresses[1]
    peers = [{"podSelector": {"matchLabels": {"app": names[1]}}}]

    lab.enforce(network_policy("till", {"app": names[0]}, egress=[{"to": peers}]))
    answer = host("weave", "why", names[0], f"{gateway}:3100")
    assert lab.is_denied(client, gateway, 3100)
    assert answer.startswith("denied")
    assert "connect to it directly, or allow it with an ipBlock" in answer
    assert lab.reaches(client, server)

    lab.enforce(network_policy("till", {"app": names[0]}, egress=[{"to": [{"ipBlock": {"cidr": f"{server}/32"}}]}]))
    assert lab.reaches(client, gateway, 3100)
    assert host("weave", "why", names[0], f"{gateway}:3100").startswith("allowed")
    host("weave", "hide", f"{gateway}/24")


def test_a_rule_for_the_underlay_address_admits_a_host_that_gets_a_narrower_subnet(lab: PolicyLab) -> None:
    """The manual recommends that address. The second export changes the one from which the first forwards."""
    near, far = lab.hosts
    lab.run(far, "outer", "-eWEAVE_CIDR=ip:10.40.7.9/12", "-lapp=outer", is_proxied=True)
    lab.run(far, "inner", "-eWEAVE_CIDR=ip:10.40.7.10/24", is_proxied=True)
    near("weave", "service", "export", "outer", "3200", f"--to=10.40.7.9:{PORT}", "--masquerade")
    eventually(lambda: lab.reaches(lab.outside, HOSTS[0], 3200))
    former = overlay_addresses(near)[""]

    def admit(addresses: list[str]) -> None:
        blocks = [{"ipBlock": {"cidr": f"{address}/32"}} for address in addresses]
        lab.enforce(network_policy("outer", {"app": "outer"}, ingress=[{"from": blocks}]))

    admit([HOSTS[0]])
    assert lab.reaches(lab.outside, HOSTS[0], 3200)
    near("weave", "service", "export", "inner", "3201", f"--to=10.40.7.10:{PORT}", "--masquerade")
    eventually(lambda: lab.reaches(lab.outside, HOSTS[0], 3201))
    eventually(lambda: lab.reaches(lab.outside, HOSTS[0], 3200))
    admit(former)
    assert lab.is_denied(lab.outside, HOSTS[0], 3200)


def test_a_neighbour_on_the_gateway_bridge_is_unreachable(lab: PolicyLab) -> None:
    host = lab.hosts[0]
    client, _ = (lab.run(host, name, "--net=weave") for name in ("client", "neighbour"))
    (bridge,) = json.loads(host("docker", "network", "inspect", "docker_gwbridge"))
    address = bridge["Containers"][host("docker", "inspect", "-f", "{{.Id}}", "neighbour")]["IPv4Address"].split("/")[0]
    assert lab.is_denied(client, address)
    assert host("weave", "why", "client", f"{address}:{PORT}").startswith("unreachable")
