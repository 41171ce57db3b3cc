"""Tests the facts from which `weave why` builds its explanations."""

from core.facts.causes import reason_of
from core.facts.types import (
    AddressRecord,
    AttachmentRecord,
    NameRecord,
)
from core.types import address_of
from core.views.why.explain import explain
from tests.laws.ipam_cluster import Cluster
from tests.unit.core.views.why.explanations import history_fact, past_of, why, write


def test_invalid_facts_of_peers_do_not_break_explanations(cluster: Cluster) -> None:
    h1, h2, _ = cluster.hosts
    attached = AttachmentRecord("m", ("no address", "10.32.0.5/26"), "/n", True, "attach", -1)
    for key in ("att", "att/", "att/a", "ip/x", "dns", "dns/web", "dns/web.weave.local./c"):
        write(h1, key, attached)
    for key in ("ip", "ip/", "ip/a", "x"):
        write(h1, key + "2", AddressRecord(address_of("10.32.0.5"), 999, reason_of("w" * 500), 1 << 62))
    for key, address in (("dns3", -5), ("dns/4", 1 << 127), ("dns/web/5", 1 << 129)):
        write(h1, key, NameRecord("web", "web.weave.local.", address, -1, reason_of("dns-add"), -(1 << 62)))
    cluster.settle()
    for query in ("10.32.0.5", "web", "h1", "a", "att", "ip2", "unknown"):
        history = (history_fact(h1, 900, 1_000, "att", None), history_fact(h1, 901, 1_000, "ip", None))
        assert explain(query, past_of(h2), history).headline
    assert "-0x5" in why(h2, "web").headline
