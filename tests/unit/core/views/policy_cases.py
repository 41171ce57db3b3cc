"""Policies for the project `shop` whose effect differs from what the selectors of one of them suggest."""

import json
from typing import NamedTuple

from core.policy.parse_network_policy import API_VERSIONS, CLUSTER_POLICY
from tests.unit.core.views.policy_report.shop import block, protecting, service

NO_CONTAINERS = json.dumps(
    {
        "apiVersion": API_VERSIONS[CLUSTER_POLICY],
        "kind": CLUSTER_POLICY,
        "metadata": {"name": "no-containers"},
        "spec": {
            "tier": "Admin",
            "priority": 1,
            "subject": {"pods": {"namespaceSelector": {}, **service("db")}},
            "ingress": [{"action": "Deny", "from": [{"namespaces": {}}]}],
        },
    }
)
DB_ADMITS_WEB = protecting("db", {"from": [service("web")]})
WEB_SENDS_TO_ONE_ADDRESS = protecting("web", policyTypes=["Egress"], egress=[{"to": [block("192.0.2.7/32")]}])


class Case(NamedTuple):
    documents: tuple[str, ...]
    policy: str
    direction: str
    entries: list[tuple[list[str], str]]
    """The peers and the ports of each."""


CASES = {
    "a cluster policy": Case((NO_CONTAINERS,), "no-containers", "ingress", [(["0.0.0.0/0"], "all ports")]),
    "an overruled policy": Case((NO_CONTAINERS, DB_ADMITS_WEB), "shop/db", "ingress", []),
    "an ipBlock": Case(
        (protecting("web", {"from": [block("192.0.2.0/24")]}),),
        "shop/web",
        "ingress",
        [(["192.0.2.0/24"], "all ports")],
    ),
    "the client's egress policy": Case((DB_ADMITS_WEB, WEB_SENDS_TO_ONE_ADDRESS), "shop/db", "ingress", []),
    "egress to an address": Case((WEB_SENDS_TO_ONE_ADDRESS,), "shop/web", "egress", [(["192.0.2.7/32"], "all ports")]),
    "one port": Case(
        (protecting("db", {"ports": [{"port": 81}]}),), "shop/db", "ingress", [(["shop-web-1", "0.0.0.0/0"], "81/tcp")]
    ),
}
