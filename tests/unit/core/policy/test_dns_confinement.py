"""Tests which containers resolve no external names."""

import json

import pytest

from core.effects import ConfineDnsClients, Effect, ServeNames
from core.events import DnsServerStarted, PolicyExplain, PolicyRemove, PolicySet
from core.kernel.objects import LibnetworkVeth
from core.kernel.policy_objects import HOST_RESOLVERS
from tests.unit.core.containers.docker_host import DockerHost
from tests.unit.core.policy.policy_host import policy

NOBODY = ConfineDnsClients((), ())


class Host(DockerHost):
    def __init__(self, previous: DockerHost | None = None) -> None:
        self.pushed: list[Effect] = []
        super().__init__(previous, dns_server_addresses=("169.254.53.53",))
        self.happens(DnsServerStarted())

    def run_effect(self, effect: Effect) -> None:
        if isinstance(effect, ConfineDnsClients) or (isinstance(effect, ServeNames) and effect.is_full_sync):
            self.pushed.append(effect)
        super().run_effect(effect)

    @property
    def confined(self) -> ConfineDnsClients:
        return [effect for effect in self.pushed if isinstance(effect, ConfineDnsClients)][-1]

    def internal_pairs(self) -> list[str]:
        return [it.container for it in self.kernel.observe() if isinstance(it, LibnetworkVeth) and it.is_internal]


def egress(*rules: object) -> str:
    return policy("p", {"podSelector": {}, "policyTypes": ["Egress"], "egress": rules})


def to(cidr: str, *excepts: str) -> dict[str, object]:
    return {"to": [{"ipBlock": {"cidr": cidr, "except": excepts}}]}


def denying(*networks: str) -> str:
    rule = {"action": "Deny", "to": [{"networks": networks}]}
    spec = {"tier": "Admin", "priority": 1, "subject": {"namespaces": {}}, "egress": [rule]}
    head = {"apiVersion": "policy.networking.k8s.io/v1alpha2", "kind": "ClusterNetworkPolicy"}
    return json.dumps({**head, "metadata": {"name": "p"}, "spec": spec})


@pytest.mark.parametrize(
    ("document", "resolves"),
    [
        (policy("p", {"podSelector": {}}), True),
        (egress(), False),
        (egress({"to": [{"podSelector": {}}]}), False),
        (egress(to("10.32.0.0/24")), False),
        (egress(to("224.0.0.0/4")), False),
        (egress(to("192.0.2.0/24", "192.0.2.0/25", "192.0.2.128/25")), False),
        (egress(to("192.0.2.7/32")), True),
        (egress(to("2001:db8::7/128")), True),
        (egress({"ports": [{"port": 443}]}), True),
        (denying("192.0.2.0/24"), True),
        (denying("0.0.0.0/0", "::/0"), False),
    ],
)
def test_only_a_policy_that_allows_some_external_address_leaves_external_names(document: str, resolves: bool) -> None:
    host = Host()
    address = host.attach("db", addresses=("10.32.0.5/24",))
    host.command(PolicySet((document,), "anna"))
    assert host.confined == (NOBODY if resolves else ConfineDnsClients((address,), ("db",)))
    is_exempt = any(key[0] == "rule" and key[2] == HOST_RESOLVERS for key in host.kernel.policy)
    assert is_exempt == (resolves and "gress" in document)
    assert ("resolves no external names" in host.command(PolicyExplain("db", "169.254.53.53", "53/udp"))) != resolves
    host.command(PolicyRemove(("p",), "anna"))
    assert host.confined == NOBODY


def test_internal_container_is_confined_by_its_own_address_and_keeps_its_relay() -> None:
    host = Host()
    endpoints = {name: host.plug(f"ep-{name}", f"10.32.0.{last}/24") for last, name in enumerate(("db", "web"), 5)}
    host.describe("web", endpoints=(endpoints["web"],))
    host.describe("db", endpoints=(endpoints["db"],), is_internal=True)
    assert (host.confined, host.internal_pairs()) == (ConfineDnsClients(("10.32.0.5",), ()), ["ep-db"])
    host.describe("db", endpoints=(endpoints["db"],))
    assert (host.confined, host.internal_pairs()) == (NOBODY, [])


def test_next_agent_confines_the_same_clients_before_its_server_answers() -> None:
    host = Host()
    host.describe("db", endpoints=(host.plug("ep-db", "10.32.0.5/24"),), is_internal=True)
    host.attach("closed", addresses=("10.32.0.6/24",))
    host.command(PolicySet((egress(),), "anna"))
    assert Host(host).pushed[0] == host.confined == ConfineDnsClients(("10.32.0.5", "10.32.0.6"), ("closed", "ep-db"))
