"""Translates the nicknames in a situation into those of today, by peer name. It performs no I/O.

`survey.py` calls it once, so that all later decisions can compare hosts by name:

- The same peer under a new nickname gets that nickname, so nothing moves.
- A peer whose nickname another has taken becomes `NICKNAME (PEER)`. No placement has that name, so its services move.
- A host that has rejoined under a new peer name with its containers is still the same host.
- A nickname without a recorded peer name means the host that has it now.
"""

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace

from adapters.tools.compose.project import Project
from adapters.tools.compose.situation import Host, Replicas, Situation
from adapters.tools.compose.stored import PEER_NAME, Applied, DataRecord, Peers, Stored
from core.compose.claims import DataClaim
from core.types import PeerName

PEER_SUFFIX = re.compile(rf" \({PEER_NAME}\)$")
"""Ends the name of a replaced host."""


def translated(project: Project, situation: Situation) -> Situation:
    """Return the situation with today's names in both files, in the claims, and in the other hosts' containers."""
    stored, applied = situation.stored, situation.applied
    own_peers = _peers_in_own_file(project, applied, situation) if applied else {}
    stored_peers = _peers_in_weave_yaml(stored, own_peers)
    names = _Names(situation.hosts, recorded=[*own_peers.values(), *stored_peers.values()])
    replicas = {
        service: [replace(replica, host=names.of(replica.host, replica.peer)) for replica in replicas]
        for service, replicas in situation.replicas.items()
    }
    if applied is not None:
        former_selves = _former_selves(applied, own_peers, replicas, situation)
        applied = replace(_translated_applied(applied, own_peers, names, former_selves), host=situation.me)
    return replace(
        situation,
        # Two connected hosts of one nickname are an error, which the plan reports.
        hosts=[host for host in situation.hosts if host.is_connected or names.holders[host.name] == host.peer],
        replicas=replicas,
        claims=[_translated_claim(claim, names) for claim in _with_own_file(project.name, situation)],
        stored=_translated_stored(stored, stored_peers, names),
        applied=applied,
        renamed={old: new for old, new in names.of_all(stored_peers).items() if nickname_of(old) != nickname_of(new)},
    )


def nickname_of(name: str) -> str:
    """Return the nickname in a translated name. They differ only for a replaced host."""
    return PEER_SUFFIX.sub("", name)


def is_replaced(name: str) -> bool:
    """Return whether a translated name is that of a host whose nickname another has taken."""
    return name != nickname_of(name)


def with_nicknames(words: Iterable[str]) -> list[str]:
    """Return translated arguments in which the services of each replaced host go to its successor."""
    parts = (word.partition("=") for word in words)
    return [nickname_of(host) + sign + services for host, sign, services in parts]


def peers_of(names: Iterable[str], situation: Situation) -> Peers:
    """Return the peer names to record for some translated names. A host that was removed keeps its last one."""
    known = {**situation.stored.peers, **(situation.applied.peers if situation.applied else {})}
    known |= {it.host: it.peer for replicas in situation.replicas.values() for it in replicas if it.peer}
    known |= {host.name: host.peer for host in situation.hosts}
    return {name: known[name] for name in sorted(names) if name in known}


class _Names:
    """What each peer is called today."""

    def __init__(self, hosts: Sequence[Host], recorded: Sequence[str]) -> None:
        self._nicknames = {host.peer: host.name for host in hosts}
        self.holders: dict[str, str] = {}
        """The peer that each nickname means: a connected one, or else preferably the one that it has meant so far."""
        connected = (host for host in hosts if host.is_connected)
        for host in (*connected, *(host for host in hosts if host.peer in recorded), *hosts):
            self.holders.setdefault(host.name, host.peer)

    def of(self, name: str, peer: str) -> str:
        if not peer:
            return name
        nickname = self._nicknames.get(peer, name)
        return nickname if self.holders.get(nickname, peer) == peer else f"{nickname} ({peer})"

    def of_all(self, peers: Peers) -> dict[str, str]:
        return {name: self.of(name, peer) for name, peer in peers.items()}


def _peers_in_own_file(project: Project, applied: Applied, situation: Situation) -> Peers:
    """Return the peers that this host has recorded, with the new peer name of each host that has rejoined."""
    my_peer = situation.my_peer
    peers = {applied.host: my_peer, **applied.peers}
    connected = [host.peer for host in situation.hosts if host.is_connected]
    for name in [name for name, peer in peers.items() if peer not in connected]:
        if name != applied.host:
            peers[name] = _successor_with_data(name, applied, situation) or peers[name]
        elif _has_kept_docker_state(project, situation):
            peers[name] = my_peer
    return peers


def _has_kept_docker_state(project: Project, situation: Situation) -> bool:
    """The host's file alone proves nothing, because a backup may have put it on a new machine."""
    has_container = any(map(project.service_of, situation.containers))
    created_by_compose = (name for name in project.volumes if name not in project.external_volumes)
    return has_container or any(name in situation.volumes for name in created_by_compose)


def _successor_with_data(nickname: str, applied: Applied, situation: Situation) -> str:
    """Return the connected peer of a nickname if it has a service with data that was placed under that nickname."""
    namesakes = [host.peer for host in situation.hosts if host.is_connected and host.name == nickname]
    services = (name for name, record in applied.data.items() if nickname in record.hosts)
    replicas = (replica for name in services for replica in situation.replicas.get(name, ()))
    return next((replica.peer for replica in replicas if replica.peer in namesakes), "")


def _peers_in_weave_yaml(stored: Stored, own_peers: Peers) -> Peers:
    """This host's own file outranks `weave.yaml`, which may come from other machines with the same nicknames."""
    peers = dict(stored.peers)
    for name, peer in own_peers.items():
        # If `weave.yaml` has that peer under another nickname, both files are right, each for its own time.
        if name not in peers or peer not in stored.peers.values():
            peers[name] = peer
    return peers


def _former_selves(applied: Applied, own_peers: Peers, replicas: Replicas, situation: Situation) -> list[str]:
    """Return the names under which the network still lists this host's containers from before it rejoined."""
    recorded = applied.peers.get(applied.host)
    every = [replica for of_service in replicas.values() for replica in of_service]
    if recorded is None:
        # Without a recorded peer name, every container under this host's nickname counts as its own.
        return [replica.host for replica in every if nickname_of(replica.host) == situation.me == applied.host]
    has_rejoined = own_peers[applied.host] != recorded
    return [replica.host for replica in every if has_rejoined and replica.peer == recorded]


def _with_own_file(project: str, situation: Situation) -> list[DataClaim]:
    """Return the network's claims, with those in this host's file that its agent has not published yet."""
    by_id = {claim.id: claim for claim in situation.claims}
    applied = situation.applied
    for claimed in (it for it in situation.claimed if it.peer == situation.my_peer):
        claim = DataClaim(situation.me, project=project, service=claimed.service, peer=PeerName(claimed.peer))
        if claim.id not in by_id or by_id[claim.id].generation < claimed.generation:
            by_id[claim.id] = replace(
                claim,
                generation=claimed.generation,
                replaces=claimed.replaces,
                named=tuple(applied.peers if applied else ()),
                has_data=claimed.has_data,
                storage=claimed.storage,
            )
    return list(by_id.values())


def _translated_claim(claim: DataClaim, names: _Names) -> DataClaim:
    """Only the claim's own host has a recorded peer name. The other nicknames mean those that have them now."""
    today = names.of(claim.host, claim.peer)
    return replace(claim, host=today, placed_on=tuple(_translated_hosts(claim.placed_on, {claim.host: today})))


def _translated_applied(applied: Applied, peers: Peers, names: _Names, former_selves: Sequence[str]) -> Applied:
    today = names.of_all(peers)

    def translate(record: DataRecord) -> DataRecord:
        overruled = sorted({*_translated_hosts(record.overruled, today), *former_selves})
        return replace(record, hosts=_translated_hosts(record.hosts, today), overruled=overruled)

    return replace(
        applied,
        placement={service: _translated_hosts(hosts, today) for service, hosts in applied.placement.items()},
        data={service: translate(record) for service, record in applied.data.items()},
        peers={today[name]: peer for name, peer in peers.items()},
    )


def _translated_stored(stored: Stored, peers: Peers, names: _Names) -> Stored:
    today = names.of_all(peers)
    parts = (word.partition("=") for word in stored.placement)
    return replace(
        stored,
        placement=[today.get(host, host) + sign + services for host, sign, services in parts],
        peers={today[name]: peer for name, peer in peers.items()},
    )


def _translated_hosts(hosts: Iterable[str], today: Mapping[str, str]) -> list[str]:
    return sorted({today.get(host, host) for host in hosts})
