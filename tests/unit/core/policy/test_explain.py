"""Tests the explanation of whether a connection is allowed."""

from dataclasses import replace

from core.events import PolicyExplain
from core.facts.keys import attachment_key, container_key, inventory_key, peer_key
from core.facts.types import AttachmentRecord, InventoryRecord, PeerRecord, put
from tests.unit.core.golden.record import CONTAINER
from tests.unit.core.policy.policy_host import OTHER, WEB_FROM_API, PolicyHost

PREFIXES = {"": "10.32.0", "front": "10.32.0", "back": "10.32.1"}
"""The subnet of each network."""


def test_policy_explain_reports_the_verdict_and_the_deciding_rule():
    host = PolicyHost()
    explain = lambda source, target, port="80": host.run_command(PolicyExplain(source, target, port))  # noqa: E731  # short
    address = host.attach_with_labels("c2", "app=web").partition("/")[0]
    host.learn_remote("far", "10.32.0.77", "app=api")
    host.apply_policies(WEB_FROM_API)
    assert explain("far", "c2").splitlines()[:-1] == [
        "allowed: default/far to default/c2 on 80/tcp",
        "  from default/far on 02:00:00:00:00:01 (10.32.0.77)",
        f"  to default/c2 on me ({address})",
        "  egress of default/far: not restricted by any policy",
        "  ingress of default/c2: default/web-from-api allows it, ingress rule 1",
        "    since 1970-01-01 00:00:00 UTC, by anna",
    ]
    denied = explain("192.0.2.1", "default/c2", "81/udp")
    assert denied.startswith("denied: 192.0.2.1 to default/c2 on 81/udp\n")
    assert "default/web-from-api selects default/c2, and no rule of any policy allows it" in denied
    assert "no container named 'nobody'" in explain("nobody", "c2")
    assert "is not a valid port" in explain("far", "c2", "http")


def host_with(**networks_by_name: tuple[str, ...]) -> PolicyHost:
    """Return a host without policies that has learnt of containers on named networks."""
    host, changes = PolicyHost(), [put(inventory_key(), InventoryRecord("1"))]
    changes.append(put(peer_key(), PeerRecord("other", "1", 6783, 0)))
    for name, networks in networks_by_name.items():
        holders = tuple(f"endpoint-{name}-{network}" for network in networks)
        for holder, network in zip(holders, networks, strict=True):
            cidrs = (f"{PREFIXES[network]}.{100 + len(changes)}/24",)
            record = AttachmentRecord("02:00:00:00:00:aa", cidrs, "/n", False, "attach", 0, network=network)
            changes.append(put(attachment_key(holder, "ethwe"), record))
        changes.append(put(container_key(f"id-{name}"), replace(CONTAINER, name=name, holders=holders)))
    host.hears(OTHER, changes)
    return host


def test_without_a_policy_only_containers_that_exist_are_allowed() -> None:
    host = host_with(web=("",), db=("",))
    for target in ("db", "192.0.2.1"):
        assert host.run_command(PolicyExplain("web", target, "80")).startswith("allowed: there is no network policy\n")
    for source, target in (("nosuch", "db"), ("web", "nosuch")):
        assert "no container named 'nosuch'" in host.run_command(PolicyExplain(source, target, "80"))


def test_sidecar_is_on_the_networks_of_the_container_whose_namespace_it_shares() -> None:
    host = host_with(api=("front",), db=("back",))
    sidecar = replace(CONTAINER, name="vpn", holders=(), addresses=(), networks=("front 10.32.0.102/24",))
    host.hears(OTHER, [put(container_key("id-vpn"), sidecar)])
    assert "vpn is on front, and db is on back" in host.run_command(PolicyExplain("vpn", "db", "5432"))


def test_containers_that_share_no_network_are_unreachable() -> None:
    host = host_with(proxy=("front",), api=("front", "back"), db=("back",))
    assert host.run_command(PolicyExplain("api", "db", "5432")).startswith("allowed")
    text = host.run_command(PolicyExplain("proxy", "db", "5432"))
    assert text.startswith("unreachable: proxy to db\n")
    assert "they share no network: proxy is on front, and db is on back" in text
