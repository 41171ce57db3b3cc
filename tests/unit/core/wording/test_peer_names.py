"""Tests that IPAM messages refer to peers by nickname, unless the nickname is ambiguous."""

from core.facts.keys import peer_key
from core.facts.types import PeerRecord, put
from core.wording.peer_names import SHOWN_MAX, TYPED_MAX, PeerLabels
from tests.laws.ipam_cluster import Cluster


def test_nicknames_are_used_while_they_are_unique() -> None:
    cluster = Cluster(3)
    cluster.settle()
    h1, h2, _ = cluster.hosts
    labels = PeerLabels(h1.context)
    assert [labels.of(host.name) for host in cluster] == ["h1", "h2", "h3"]
    h2.do(lambda: h2.context.write(put(peer_key(), PeerRecord("h1", "0", 6783, 0))))
    cluster.settle()
    assert [labels.of(host.name) for host in cluster] == [h1.name, h2.name, "h3"]
    assert labels.of("7e:00:00:00:00:01") == "7e:00:00:00:00:01", "an unknown peer is shown by its name"


def test_long_peer_lists_are_truncated_in_messages_and_suggested_commands() -> None:
    labels = PeerLabels(Cluster(1).hosts[0].context)
    names = tuple(f"7e:00:00:00:00:{index:02x}" for index in range(TYPED_MAX + 1))
    assert labels.listed(names[:2]) == f"{names[0]}, {names[1]}"
    assert labels.listed(names) == ", ".join([*names[:SHOWN_MAX], "..."])
    assert labels.typed(names[:TYPED_MAX]) == " ".join(names[:TYPED_MAX])
    assert labels.typed(names).endswith(f"{names[TYPED_MAX - 1]} ...")


def test_suggested_commands_quote_nicknames() -> None:
    (host,) = Cluster(1).hosts
    host.do(lambda: host.context.write(put(peer_key(), PeerRecord("my pc; ls", "0", 6783, 0))))
    assert PeerLabels(host.context).typed([host.name]) == "'my pc; ls'"
