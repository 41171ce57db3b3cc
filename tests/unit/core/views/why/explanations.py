"""Helpers that run `weave why` on the hosts of a model cluster."""

import random

from core.facts.keys import link_key
from core.facts.types import (
    LinkRecord,
    put,
)
from core.views.past_status import Past
from core.views.why.explain import Explanation, explain
from core.views.why.history import HistoryFact
from crdt.fact import Fact
from tests.laws.ipam_cluster import Host

MINUTE_MS = 60_000


def past_of(host: Host) -> Past:
    store = host.context.store
    return Past(
        host.config,
        [store.delta_for(origin, 0) for origin in store.origins()],
        host.cluster.wall_ms,
        random.Random(1),
    )


def why(host: Host, what: str, history: tuple[HistoryFact, ...] = (), problem: str = "") -> Explanation:
    return explain(what, past_of(host), history, problem)


def lines(explanation: Explanation) -> list[str]:
    return [f"{'  ' * step.depth}{step.text}" for step in explanation.steps]


def write(host: Host, key: str, body: object) -> None:
    host.do(lambda: host.context.write(put(key, body)))  # type: ignore[arg-type]  # any body


def link_all(*hosts: Host) -> None:
    for host in hosts:
        for other in hosts:
            if host is not other:
                write(host, link_key(other.name), LinkRecord("10.0.0.1:6783", True, True, "fastdp"))


def history_fact(host: Host, number: int, at_ms: int, key: str, body: object | None) -> HistoryFact:
    change = put(key, body) if body is not None else None  # type: ignore[arg-type]  # any body
    kind, packed = ("ip.2", None) if change is None else (change.kind, change.body)
    return HistoryFact(number, at_ms, False, host.origin, Fact(number, key, kind, packed))
