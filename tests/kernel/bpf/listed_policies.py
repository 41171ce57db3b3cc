"""A few network policies for `PolicyWorld`, each with its verdicts, which do not come from the compiler."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from core.policy.compiler import Tables
from core.policy.equivalence_classes import Workload
from core.policy.parse_network_policy import policy_of
from core.types import address_of, subnet_of
from tests.kernel.policy_world import ONE, RANGE_IPV6, THREE, TWO, PolicyWorld, ipv6_of
from tests.kernel.services_world import RANGE

LOW_PORT, HIGH_PORT, BUSY_PORT, UDP_PORT = 5432, 61_500, 61_501, 7400
"""The high ports are above those of all clients, so a host that has lost such a connection guesses wrong."""
NAMES = {ONE: "one", TWO: "two", THREE: "three"}


@dataclass(frozen=True, slots=True)
class Attempt:
    """The first packet of a connection between two containers, which are named by their IPv4 addresses."""

    client: str
    server: str
    port: int
    way: str
    """`IPv4`, `IPv6`, `IPv4 service`, `IPv6 service`, `link-local` or `multicast`."""


@dataclass(frozen=True, slots=True)
class Listed:
    name: str
    document: dict[str, Any] | None
    allows: Callable[[Attempt], bool]


def _selector(*names: str) -> dict[str, Any]:
    return {"matchExpressions": [{"key": "name", "operator": "In", "values": list(names)}]}


def _network_policy(**spec: object) -> dict[str, Any]:
    return {"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": "p"}, "spec": spec}


def _admin_denies(clients: dict[str, Any], servers: dict[str, Any]) -> dict[str, Any]:
    rule = {"action": "Deny", "from": [{"pods": {"namespaceSelector": {}, "podSelector": clients}}]}
    subject = {"pods": {"namespaceSelector": {}, "podSelector": servers}}
    spec = {"tier": "Admin", "priority": 1, "subject": subject, "ingress": [rule]}
    head = {"apiVersion": "policy.networking.k8s.io/v1alpha2", "kind": "ClusterNetworkPolicy"}
    return {**head, "metadata": {"name": "p"}, "spec": spec}


_OPEN_PORTS: list[dict[str, object]] = [{"port": HIGH_PORT}, {"port": BUSY_PORT}]
_OPEN_PORTS += [{"port": UDP_PORT, "protocol": "UDP"}, {"port": BUSY_PORT, "protocol": "UDP"}]
NO_POLICY = Listed("no policy", None, lambda _: True)
POLICIES = (
    Listed("selects nobody", _network_policy(podSelector=_selector("nobody")), lambda _: True),
    Listed(
        "all but the low port",
        _network_policy(podSelector={}, ingress=[{"ports": _OPEN_PORTS}]),
        lambda attempt: attempt.port != LOW_PORT,
    ),
    Listed(
        "the others deny one",
        _admin_denies(_selector("one"), _selector("two", "three")),
        # A link-local address could be that of any container.
        lambda attempt: attempt.server == ONE or (attempt.client != ONE and attempt.way != "link-local"),
    ),
    Listed(
        "one connects only to two",
        _network_policy(
            podSelector=_selector("one"), policyTypes=["Egress"], egress=[{"to": [{"podSelector": _selector("two")}]}]
        ),
        lambda attempt: attempt.client != ONE or (attempt.server == TWO and attempt.way.startswith("IP")),
    ),
)
"""All of them let `THREE` reach `TWO` at `BUSY_PORT`, by TCP and UDP."""


def enforce(world: PolicyWorld, policy: Listed) -> None:
    """Compile a policy as an agent does, and let it replace the current one."""
    if policy.document is None:
        world.remove_policies()
        return
    tables = Tables((subnet_of(RANGE), subnet_of(RANGE_IPV6)))
    tables.set_policy("p", policy_of(policy.document))
    for address, name in NAMES.items():
        addresses = (address_of(address), address_of(ipv6_of(address)))
        tables.set_workload(("host", name), Workload("default", (("name", name),), addresses=addresses), is_local=True)
    tables.refresh()
    sets = {address: tables.sets_of(("host", name)) for address, name in NAMES.items()}
    world.enforce_tables({address: (it.into, it.out_of) for address, it in sets.items()}, tables.entries.values(), {})
