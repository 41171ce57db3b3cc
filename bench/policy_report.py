"""Measures the CPU time of the report of `weave policy apply`, and of the notes of `weave policy ls`.

    python -m bench.policy_report [CONTAINERS]

The network has 30,000 Compose containers unless the argument says otherwise, a host for every 100 of them, and a policy
for every 30, in 100 namespaces. Each container publishes a port, and depends on another service.
"""

import gc
import json
import random
import sys
import time
from collections.abc import Callable, Iterator
from dataclasses import replace
from functools import partial

from adapters.agent.__main__ import COLLECT_AFTER
from bench.made_up_network import UNIVERSE, MadeUpNetwork
from bench.size import sized
from core.config import Config, Recovered
from core.defaults import GATEWAY_NETWORK
from core.events import Started
from core.facts import keys
from core.facts.types import ContainerRecord, InventoryRecord, PeerRecord, PolicyRecord, put
from core.policy.parse_network_policy import API_VERSIONS, CLUSTER_POLICY, NETWORK_POLICY
from core.policy.registry import validated
from core.policy.selection import selection_notes
from core.replica import Replica
from core.types import Instant, PeerName
from core.version import VERSION
from core.views.policy_report.report import policy_report
from core.views.snapshot import Snapshot
from crdt.fact import Origin

CONTAINERS = sized(30_000, smallest=30)
NAMESPACES, ROUNDS = 100, 3
AGENT, NOW = PeerName("02:00:00:00:00:01"), Instant(0, 0)


def main() -> None:
    """Print the slowest round of each view."""
    # The report runs in the agent, so it is measured with the agent's setting of the garbage collector.
    gc.set_threshold(COLLECT_AFTER)
    containers = int(sys.argv[1]) if sys.argv[1:] else CONTAINERS
    snapshot, target_s = _snapshot(containers), 1.5 if containers <= 3_000 else 3
    tables = snapshot.policy.tables
    print(f"{len(tables.classes.workloads)} containers, {len(tables.policies)} policies")
    for title, document in _files():
        print(f"{title}: {_cpu_s(partial(policy_report, snapshot, (document,))):.2f} s (target ≤ {target_s})")
    print(f"the notes of 'weave policy ls': {_cpu_s(lambda: list(selection_notes(snapshot.context, tables))):.2f} s")


def _files() -> Iterator[tuple[str, str]]:
    everyone: dict[str, object] = {"namespaces": {}}
    deny = {"tier": "Admin", "priority": 1, "subject": everyone, "ingress": [{"action": "Deny", "from": [everyone]}]}
    absent = ({"matchExpressions": [{"key": f"k{number}", "operator": "DoesNotExist"}]} for number in range(20))
    wide = [{"from": [{"namespaceSelector": selector}]} for selector in absent]
    blocks = [{"ipBlock": {"cidr": f"198.18.{number >> 8}.{number & 255}/32"}} for number in range(1_000)]
    yield "a policy for one application", _document("new", 0, _app(0))
    yield "a policy that selects nothing", _document("new", 0, _app(1))
    yield "a policy for a namespace", _document("new", 0, {"policyTypes": ["Ingress", "Egress"]})
    yield "20 rules for all containers", _document("new", 0, {"ingress": wide})
    yield "1,000 address blocks", _document("new", 0, {"ingress": [{"from": blocks}]})
    yield "a policy for all containers", _document("new", 0, deny, CLUSTER_POLICY)


def _app(number: int) -> dict[str, object]:
    return {"podSelector": {"matchLabels": {"app": f"app{number}"}}}


def _document(name: str, app: int, spec: object, kind: str = NETWORK_POLICY) -> str:
    metadata = {"name": name, "namespace": f"space{app % NAMESPACES}"}
    return json.dumps({"apiVersion": API_VERSIONS[kind], "kind": kind, "metadata": metadata, "spec": spec})


def _snapshot(containers: int) -> Snapshot:
    hosts, policies = max(3, containers // 100), max(3, containers // 30)
    network = MadeUpNetwork(AGENT, hosts, containers, docker_hosts=hosts)
    plain = _replica(network)
    for host, peer in enumerate(network.peers):
        network.write(
            host,
            put(keys.peer_key(), PeerRecord(f"host{host}", VERSION, 6783, 0)),
            put(keys.inventory_key(), InventoryRecord(VERSION)),
            *(put(key, _with_paths(record)) for key, record in plain.facts.of(peer, ContainerRecord)),
        )
    for app in range(policies):
        client = {**_app(app + NAMESPACES), "namespaceSelector": {}}
        spec = {**_app(app), "ingress": [{"from": [client], "ports": [{"port": 80}]}]}
        for key, document in validated((_document(f"p{app}", app, spec),)).items():
            network.write(app % hosts, put(key, PolicyRecord(1, document, "bench", 0)))
    return _replica(network).snapshot(NOW)


def _with_paths(record: ContainerRecord) -> ContainerRecord:
    return replace(
        record,
        other_networks=(GATEWAY_NETWORK,),
        bridges=(GATEWAY_NETWORK,),
        default_route=GATEWAY_NETWORK,
        published=("0.0.0.0 8080 80/tcp",),
        needs=("s0.weave.local.",),
    )


def _replica(network: MadeUpNetwork) -> Replica:
    streams = tuple(filter(None, (network.store.delta_for(origin, 0) for origin in network.store.origins())))
    config = Config(peer=AGENT, nickname="agent", universe=UNIVERSE, datapath=True)
    replica = Replica(config, Recovered(Origin(AGENT, 1), streams), random.Random(1))
    replica.apply(Started(), NOW)
    return replica


def _cpu_s(view: Callable[[], object]) -> float:
    durations_s = []
    for _ in range(ROUNDS):
        start_s = time.process_time()
        view()
        durations_s.append(time.process_time() - start_s)
    return max(durations_s)


if __name__ == "__main__":
    main()
