"""Compares every view of connections with simulated packets, under random policies of all kinds.

The views are the policy panel of the web UI, the preview of `weave reset`, `weave why`, and the reports of
`weave policy apply` and `weave policy rm`. The simulator has no NAT and no Docker bridges; for these, see
`tests/unit/core/views/test_policy_access.py` and `tests/docker/versions/test_why_agrees_with_packets.py`.
"""

import ipaddress
import json
import re
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cache
from itertools import product
from typing import Any
from unittest.mock import patch

import pytest

from core.kernel.plan import EXPOSED
from core.types import address_text
from core.views.departure_preview import reset_preview
from core.views.policy_access import AccessCache
from core.views.policy_report.changes import Change, Effect, Extent, Kind
from core.views.policy_report.report import policy_report, removal_report
from core.views.policy_report.wording import Wording
from core.views.topology_map.build_snapshot import draw
from core.views.why.connection import explain_connection
from tests.sim.random_policies import EXPOSED_HOST, EXTERNAL, ICMP, PORTS, Flow, RandomProjects, texts_of
from tests.unit.core.views.policy_report.claims import is_about

SEEDS, STEPS, QUESTIONS = 4, 8, 40
VIEWS = ("panel", "preview", "why", "report")
# Any: an item of the web UI's snapshot is JSON.
Item = dict[str, Any]


@dataclass
class Comparison:
    """What one view has said about a connection, and what its packets did."""

    view: str
    subject: object
    is_claimed: bool
    is_true: bool


@pytest.mark.parametrize("seed", range(SEEDS))
@pytest.mark.parametrize("view", VIEWS)
def test_a_view_agrees_with_the_packets(view: str, seed: int) -> None:
    comparisons = [it for it in play(seed) if it.view == view]
    assert [it for it in comparisons if it.is_claimed != it.is_true] == []
    assert {it.is_true for it in comparisons} == {True, False}, "both verdicts must occur"


@cache
def play(seed: int) -> list[Comparison]:
    network, access, comparisons = RandomProjects(seed), AccessCache(), list[Comparison]()
    flows, rng = network.flows(), network.rng
    for _ in range(STEPS):
        step = rng.choice(("apply", "apply", "apply", "remove", "start")) if network.policies else "apply"
        if step == "start":
            network.start_replica()
            flows = network.flows()
        else:
            before, changes = flows, change_policies(network, is_removal=step == "remove")
            flows = network.flows()
            comparisons += of_report(network, changes, before, flows)
        comparisons += (*of_panel(network, access, flows), *of_previews(network, flows), *of_why(network))
    return comparisons


# The policy panel.


def of_panel(network: RandomProjects, access: AccessCache, flows: dict[Flow, bool]) -> Iterator[Comparison]:
    snapshot = network.snapshot(network.world.hosts[0])
    policies = json.loads(json.dumps(draw(snapshot.status, snapshot.facts, access=access.of(snapshot))["policies"]))
    assert sorted(policies) == sorted(network.policies)
    ids = {name: f"{it.host.config.peer}\t{name}" for name, it in network.containers.items()}
    ids[EXPOSED_HOST] = f"{network.exposed.config.peer}\t{EXPOSED[0]}"
    for title, item in policies.items():
        selected = network.selected_by(title)
        assert sorted(item["selects"]) == sorted(ids[name] for name in selected)
        for direction in ("ingress", "egress"):
            if direction not in network.policies[title]["spec"]:
                assert item[direction] == "not restricted by this policy"
                continue
            for flow, passes in flows.items():
                own, other = (flow.server, flow.client) if direction == "ingress" else flow[:2]
                if own in selected:
                    entries = (it for it in item[direction] if not it["only_for"] or ids[own] in it["only_for"])
                    near = (it for it in entries if has_peer(network, it, own, ids.get(other, other)))
                    is_listed = any(has_port(it["ports"], flow.port) for it in near)
                    yield Comparison("panel", (title, direction, flow), is_listed, passes)


def has_peer(network: RandomProjects, entry: Item, own: str, peer: str) -> bool:
    if peer in EXTERNAL:
        return any(is_in_range(ipaddress.ip_address(peer), text) for text in entry["addresses"])
    other = network.containers.get(peer.partition("\t")[2])
    if entry["has_all_neighbours"] and other is not None:
        return any(ours.subnet == theirs.subnet for ours, theirs in product(network.containers[own].cidrs, other.cidrs))
    return peer in entry["containers"]


def is_in_range(address: ipaddress.IPv4Address, text: str) -> bool:
    if "/" in text:
        return address in ipaddress.ip_network(text)
    first, last = map(ipaddress.ip_address, text.split("-"))
    return first <= address <= last


def has_port(text: str, port: str) -> bool:
    number, _, protocol = port.partition("/")
    ranges = re.findall(rf"(\d+)(?:-(\d+))?/{protocol}", text) if port != ICMP else []
    is_named = any(int(first) <= int(number) <= int(last or first) for first, last in ranges)
    return is_named != text.startswith("all ports")


# The preview of `weave reset`. That of `weave rmpeer` has the same lines.


def of_previews(network: RandomProjects, flows: dict[Flow, bool]) -> Iterator[Comparison]:
    titles = {name: f"{it.project}/{it.service} on {it.host.name}" for name, it in network.containers.items()}
    for host in network.world.hosts:
        claimed: set[tuple[str, str]] = set()
        for line in reset_preview(network.snapshot(host)).lines:
            if match := re.fullmatch(r" *(.*) can no longer reach (.*) on (\w+)", line):
                servers = [f"{service} on {match[3]}" for service in match[2].split(", ")]
                claimed.update(product(match[1].split(", "), servers))
        leaving = [name for name, it in network.containers.items() if it.host is host]
        cut = (it for it in flows if flows[it] and it.server in leaving and it.client not in leaving)
        lost = {(titles[it.client], titles[it.server]) for it in cut if it.client in titles}
        for pair in sorted({*claimed, *product(titles.values(), (titles[name] for name in leaving))}):
            yield Comparison("preview", pair, pair in claimed, pair in lost)


# `weave why`.


def of_why(network: RandomProjects) -> Iterator[Comparison]:
    rng = network.rng
    snapshot = network.snapshot(rng.choice(network.world.hosts))
    for _ in range(QUESTIONS):
        client, server = rng.sample(list(network.containers.values()), 2)
        address, port = rng.choice(server.cidrs).address, rng.choice(list(PORTS))
        text = explain_connection(snapshot, client.name, address_text(address), port).text
        yield Comparison("why", text, text.startswith("allowed"), network.passes(client, server, address, port))


# The report.


def change_policies(network: RandomProjects, *, is_removal: bool) -> list[Change]:
    """Apply a file or remove a policy, and return what the report has announced."""
    snapshot = network.snapshot(network.rng.choice(network.world.hosts))
    with patch.object(Wording, "sections", return_value=()) as sections:
        if is_removal:
            title = network.rng.choice(sorted(network.policies))
            removal_report(snapshot, (title,))
            network.remove(title)
        else:
            file = network.random_file()
            policy_report(snapshot, texts_of(file))
            network.apply(file)
    return list(sections.call_args.args[0])


def of_report(
    network: RandomProjects, changes: list[Change], before: dict[Flow, bool], after: dict[Flow, bool]
) -> Iterator[Comparison]:
    """Each change must have a line. A line describes the state after the change, and no packet may contradict it."""
    assert all(change.difference.effect is not Effect.NOT_EXAMINED for change in changes)
    for flow in (it for it in after if it.port != ICMP and it.client in network.containers):
        effect = Effect.OPENED if after[flow] else Effect.CUT
        if flow.server in EXTERNAL:
            lines = [it for it in changes if it.kind is Kind.OUTSIDE and flow.client in (c.name for c in it.sources)]
            exact = [it for it in lines if it.difference.extent is Extent.ALL]
        elif flow.server in network.containers:
            lines = [change for change in changes if is_about(change, *flow)]
            exact = [it for it in lines if it.kind is Kind.PAIR and it.difference.extent is not Extent.SOME_PATHS]
        else:
            continue
        if before[flow] != after[flow]:
            is_named = any(change.difference.effect is effect for change in lines)
            yield Comparison("report", (flow, "has changed"), is_named, is_true=True)
        for change in exact:
            yield Comparison("report", (flow, "is open"), change.difference.effect is Effect.OPENED, after[flow])
