"""Measures the CPU time that the lists of the web UI's policy panel add to a drawing of the map.

    python -m bench.policy_panel [CONTAINERS]

The network has 500 containers in one subnet unless the argument says otherwise. Each application has two of them, and a
policy of its own. Each project has five applications.

With 500 containers and 250 policies, the panels took 0.45 to 0.7 s of CPU time after a change of either, on a busy
machine. The next update of the map then waits for 30 to 45 s.
"""

import gc
import json
import random
import sys
import time
from collections.abc import Callable, Iterator

from adapters.agent.__main__ import COLLECT_AFTER
from bench.made_up_network import UNIVERSE, MadeUpNetwork
from bench.size import sized
from core.config import Config, Recovered
from core.events import Started
from core.facts.types import PolicyRecord, WorkloadRecord, put
from core.policy.parse_network_policy import API_VERSIONS, CLUSTER_POLICY, NETWORK_POLICY
from core.policy.registry import validated
from core.replica import Replica
from core.types import Instant, PeerName
from core.views.policy_access import AccessCache, Omission, policy_access
from core.views.snapshot import Snapshot
from core.views.topology_map.build_snapshot import draw
from crdt.fact import Origin

CONTAINERS = sized(500, smallest=30)
HOSTS, REPLICAS, APPS_PER_PROJECT, ROUNDS = 20, 2, 5, 3
AGENT, NOW = PeerName("02:00:00:00:00:01"), Instant(0, 0)
Spec = dict[str, object]


def main() -> None:
    """Print the fastest round for each kind of policy."""
    gc.set_threshold(COLLECT_AFTER)
    containers = int(sys.argv[1]) if sys.argv[1:] else CONTAINERS
    for title, documents in _cases(containers // REPLICAS):
        replica = _replica(containers, documents)
        cache = AccessCache()
        found = cache.of(replica.snapshot(NOW)).values()
        listed = sum(Omission.TOO_MANY not in (it.ingress, it.egress) for it in found)
        changed_s, unchanged_s, map_s = (_cpu_s(view, replica) for view in (policy_access, cache.of, _map))
        print(
            f"{title}: {changed_s:.3f} s after a change of containers or policies, otherwise {unchanged_s:.3f} s; "
            f"the rest of the map {map_s:.3f} s; {listed} of {len(documents)} policies listed"
        )


def _cases(apps: int) -> Iterator[tuple[str, list[str]]]:
    port = [{"port": 80}]
    everyone: Spec = {"namespaces": {}}
    deny = {"tier": "Baseline", "priority": 1, "subject": everyone, "ingress": [{"action": "Deny", "from": [everyone]}]}

    def each(rules: Callable[[int], Spec]) -> list[str]:
        return [_document(app, {**_app(app), **rules(app)}) for app in range(apps)]

    def ingress(app: int) -> Spec:
        return {"ingress": [{"from": [_app(app + 1)], "ports": port}]}

    yield "one policy", each(ingress)[:1]
    yield "ingress from one application", each(ingress)
    yield "ingress from anywhere", each(lambda _: {"ingress": [{"ports": port}]})
    yield "ingress and egress", each(lambda app: {**ingress(app), "egress": [{"to": [_app(app - 1)]}]})
    yield "ingress, and a policy for all", [*each(ingress), _document(apps, deny, CLUSTER_POLICY)]


def _app(number: int) -> Spec:
    return {"podSelector": {"matchLabels": {"app": f"app{number}"}}}


def _namespace(app: int) -> str:
    return f"project{app // APPS_PER_PROJECT}"


def _document(app: int, spec: Spec, kind: str = NETWORK_POLICY) -> str:
    metadata = {"name": f"p{app}", "namespace": _namespace(app)}
    return json.dumps({"apiVersion": API_VERSIONS[kind], "kind": kind, "metadata": metadata, "spec": spec})


def _replica(containers: int, documents: list[str]) -> Replica:
    network = MadeUpNetwork(AGENT, HOSTS, containers, docker_hosts=HOSTS)
    facts = _started(network).facts
    for number, (peer, key, record) in enumerate(list(facts.all(WorkloadRecord))):
        app = number % (containers // REPLICAS)
        labels = (f"app=app{app}", f"replica={number}")
        workload = WorkloadRecord(_namespace(app), record.name, record.uid, labels, (), record.at_ms)
        network.write(network.peers.index(peer), put(key, workload))
    for number, text in enumerate(documents):
        for key, document in validated((text,)).items():
            network.write(number % HOSTS, put(key, PolicyRecord(1, document, "bench", 0)))
    return _started(network)


def _started(network: MadeUpNetwork) -> Replica:
    streams = tuple(filter(None, (network.store.delta_for(origin, 0) for origin in network.store.origins())))
    config = Config(peer=AGENT, nickname="agent", universe=UNIVERSE, datapath=True)
    replica = Replica(config, Recovered(Origin(AGENT, 1), streams), random.Random(1))
    replica.apply(Started(), NOW)
    return replica


def _map(snapshot: Snapshot) -> object:
    return draw(snapshot.status, snapshot.facts, snapshot.problems, snapshot.projects)


def _cpu_s(view: Callable[[Snapshot], object], replica: Replica) -> float:
    durations_s = []
    for _ in range(ROUNDS):
        snapshot, start_s = replica.snapshot(NOW), time.process_time()
        view(snapshot)
        durations_s.append(time.process_time() - start_s)
    return min(durations_s)


if __name__ == "__main__":
    main()
