"""Tests what the host's firewall and the eBPF programs are told about the clients of published ports."""

import pytest

from core.containers.description import Endpoint
from core.containers.published_ports import RANGES_MAX, published_texts, range_texts
from core.events import PolicyDropsExplain, PolicySet
from core.kernel.policy_objects import (
    NO_SET,
    RELAYED_PORTS,
    UNKNOWN_PORTS,
    EgressFirewall,
    GuardedPorts,
    PolicyDrop,
    PolicyPort,
    PolicyRule,
)
from tests.unit.core.containers.docker_host import DockerHost
from tests.unit.core.policy.policy_host import TCP, policy

GATEWAY = Endpoint("docker_gwbridge", has_gateway=True, is_bridge=True)
BOTH_FAMILIES = [("0.0.0.0", "5432", "80/tcp"), ("::", "5432", "80/tcp")]


def from_blocks(*cidrs: str, **fields: object) -> dict[str, object]:
    return {"from": [{"ipBlock": {"cidr": cidr}} for cidr in cidrs], **fields}


def host_with(*rules: dict[str, object]) -> DockerHost:
    host = DockerHost()
    host.command(PolicySet((policy("db", {"podSelector": {}, "ingress": rules}),), "anna"))
    host.attach("db")
    return host


def publish(host: DockerHost, bindings: list[tuple[str, str, str]]) -> None:
    texts = {"published": published_texts(bindings), "published_ranges": range_texts(bindings)}
    host.describe("db", endpoints=(GATEWAY,), **texts)


def guarded(host: DockerHost) -> list[GuardedPorts]:
    host.settle()
    return [ports for it in host.kernel.observe() if isinstance(it, EgressFirewall) for ports in it.guarded]


def listed(host: DockerHost, class_id: int) -> list[tuple[int, int, int]]:
    """Return the protocol, port and prefix length of the container's rules for a reserved class."""
    host.settle()
    (port,) = (it for it in host.kernel.observe() if isinstance(it, PolicyPort))
    rules = (it for it in host.kernel.policy.values() if isinstance(it, PolicyRule))
    return [(it.protocol, it.port, it.port_bits) for it in rules if (it.set_id, it.class_id) == (port.into, class_id)]


@pytest.mark.parametrize(
    ("rule", "ipv4", "ipv6", "admits_host"),
    [
        (from_blocks("127.0.0.1/32"), (), (), True),
        (
            from_blocks("10.0.0.0/8", "11.0.0.0/8", "fd00::/112"),
            ("10.0.0.0-11.255.255.255",),
            ("fd00::-fd00::ffff",),
            False,
        ),
        (from_blocks("0.0.0.0/0"), ("0.0.0.0-126.255.255.255", "128.0.0.0-255.255.255.255"), (), True),
        (
            {"from": [{"ipBlock": {"cidr": "10.0.0.0/8", "except": ["10.0.0.0/9"]}}]},
            ("10.128.0.0-10.255.255.255",),
            (),
            False,
        ),
        (from_blocks("10.0.0.0/8", "127.0.0.1/32", ports=[{"port": 5432}]), (), (), False),
        (from_blocks("10.0.0.0/8", "127.0.0.1/32", ports=[{"port": 80, "protocol": "UDP"}]), (), (), False),
        ({"from": [{"podSelector": {}}]}, (), (), False),
    ],
)
def test_firewall_admits_the_blocks_of_the_containers_port(
    rule: dict[str, object], ipv4: tuple[str, ...], ipv6: tuple[str, ...], admits_host: bool
) -> None:
    host = host_with(rule)
    publish(host, BOTH_FAMILIES)
    assert guarded(host) == [
        GuardedPorts("::", TCP, 5432, 80, 1, ipv6, admits_host),
        GuardedPorts("0.0.0.0", TCP, 5432, 80, 1, ipv4, admits_host),
    ]
    assert listed(host, RELAYED_PORTS) == ([(TCP, 80, 16)] if ipv4 or ipv6 or admits_host else [])


@pytest.mark.parametrize(
    ("rule", "bindings"),
    [({"ports": [{"port": 80}]}, BOTH_FAMILIES), (from_blocks("127.0.0.1/32"), [("127.0.0.1", "5432", "80/tcp")])],
    ids=["open to all", "on loopback"],
)
def test_port_without_hidden_strangers_needs_no_firewall(
    rule: dict[str, object], bindings: list[tuple[str, str, str]]
) -> None:
    host = host_with(rule)
    publish(host, bindings)
    assert (guarded(host), listed(host, RELAYED_PORTS), listed(host, UNKNOWN_PORTS)) == ([], [], [])


def test_every_port_of_a_long_range_is_guarded_by_its_own_rules() -> None:
    host = host_with(from_blocks("10.0.0.0/8", ports=[{"port": 1500, "endPort": 1599}]))
    publish(host, [("0.0.0.0", str(port + 6000), f"{port}/tcp") for port in range(1000, 2000)])
    admitted = [port for it in guarded(host) if it.clients for port in range(it.host_port, it.host_port + it.size)]
    assert admitted == list(range(7500, 7600))
    assert sum(it.size for it in guarded(host)) == 1000


def test_nobody_counts_as_localhost_while_some_published_port_is_unknown() -> None:
    host = host_with(from_blocks("127.0.0.1/32"))
    assert listed(host, UNKNOWN_PORTS)
    host.describe("db")
    assert listed(host, UNKNOWN_PORTS)
    publish(host, BOTH_FAMILIES)
    assert not listed(host, UNKNOWN_PORTS)
    publish(host, [("0.0.0.0", str(2 * port), "80/tcp") for port in range(1, RANGES_MAX + 2)])
    assert listed(host, UNKNOWN_PORTS)


def test_next_agent_keeps_the_rules_before_docker_has_responded() -> None:
    host = host_with(from_blocks("127.0.0.1/32"))
    publish(host, BOTH_FAMILIES)
    before = guarded(host)
    assert guarded(DockerHost(host)) == before != []


def test_drop_at_the_hosts_port_names_the_container_and_its_policy() -> None:
    host = host_with()
    publish(host, BOTH_FAMILIES)
    drop = PolicyDrop(NO_SET, True, "2001:db8::1", "2001:db8::2", TCP, 5432, 1, 0)
    assert host.command(PolicyDropsExplain((drop,))) == (
        "0 s ago: 2001:db8::1 to default/db on 80/tcp, 1 packet: ingress not allowed by default/db\n"
    )
