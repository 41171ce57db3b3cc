"""Helpers for tests of the sessions between a replica and its peers."""

from core.facts.keys import link_key
from core.facts.types import LinkRecord
from core.types import PeerName
from tests.unit.core.playbook import ME, Playbook


def link_fact(host: Playbook, peer: PeerName) -> LinkRecord | None:
    return host.replica.facts.get(ME, link_key(peer), LinkRecord)


PEER_ADDRESS = "10.0.0.9"
