"""The alarms of the network lock: this host is revoked, hosts share a key, or a revoked host has changed something."""

import shlex
from collections.abc import Iterator
from functools import partial

from core.context import Context
from core.defaults import DATA_DIRECTORY
from core.facts.derived import Memo
from core.facts.index import FactIndex
from core.facts.types import HostKeyRecord
from core.health.diagnostic import ReportedProblem, alarm
from core.health.problems import Problem
from core.ipam.removal.unreachable_peers import HELD_LINKS_MS
from core.membership.lock.access_list import AccessList
from core.membership.lock.later_changes import LaterChanges
from core.membership.lock.saved_state import REVOKED
from core.mesh.connections.sessions import Sessions
from core.ordered_set import OrderedSet
from core.types import PeerName
from core.wording.lists import first_items
from core.wording.peer_names import SHOWN_MAX, PeerLabels

NO_PASSWORD = alarm(
    Problem.PASSWORD_LOST,
    "the network is locked, but this host has no password",
    "run 'weave set-password' with the password",
)
THIS_HOST_REVOKED = alarm(
    Problem.HOST_REVOKED,
    "this host was revoked, so the members of the network reject it",
    "to join again, run 'weave invite' on a member, and here 'weave reset --force' and the printed command; that "
    "reset disconnects this host's containers and deletes its state",
)


def new_key_advice(*, is_locked: bool) -> str:
    """Return how a clone gets a key of its own."""
    launch = "the command that 'weave invite' prints on a member" if is_locked else "'weave launch --resume'"
    return f"on the clone, run 'weave stop', delete host-key in its data directory ({DATA_DIRECTORY}), and run {launch}"


class LockAlarms:
    """Derives the alarms from the access list, and from what the peers have reported."""

    def __init__(self, context: Context, sessions: Sessions) -> None:
        self._context = context
        self._sessions = sessions
        self._labels = PeerLabels(context)
        self._shared = Memo(context.facts, partial(_peers_with_one_key, context.facts))
        self._reachable_since_ms: dict[PeerName, int] = {}
        """For the peers that share a key, on the monotonic clock."""
        self._revokers: OrderedSet[str] = OrderedSet()
        """The keys of the members that have rejected this host as revoked. It never receives the revocation itself."""

    def facts_changed(self) -> None:
        """Track the peers that share a key."""
        context, before = self._context, self._reachable_since_ms
        self._reachable_since_ms = {
            peer: before.get(peer, context.at.mono_ms)
            for peers in self._shared()
            for peer in peers
            if context.network.reachable(peer)
        }

    def revoked_by(self, key: str) -> None:
        """Record that the host with a key has rejected this one as revoked."""
        if len(self._revokers) < SHOWN_MAX:
            self._revokers.add(key)

    def problems(self, access: AccessList) -> Iterator[ReportedProblem]:
        """Yield the alarms."""
        config = self._context.config
        if access.has(REVOKED, config.credentials.host_key) or not all(map(access.excludes, self._revokers)):
            yield THIS_HOST_REVOKED
        if access.is_locked and not config.has_password:
            yield NO_PASSWORD
        for peers in self._shared():
            if len(running := list(filter(self._is_running, peers))) > 1:
                text = (
                    f"these hosts have the same host key, so revoking one revokes all: {self._labels.listed(running)}"
                )
                yield alarm(Problem.HOST_KEY_SHARED, text, new_key_advice(is_locked=access.is_locked))
        for peer, changes in LaterChanges(self._context, access).by_peer().items():
            name = self._labels.of(peer)
            yield alarm(
                Problem.CHANGED_AFTER_REVOCATION,
                f"changes that {name} made after it was revoked, or that were unknown then, have reached the network: "
                f"{', '.join(first_items(changes, SHOWN_MAX))}",
                f"undo those that you do not want, then run 'weave revoke --acknowledge {shlex.quote(name)}'",
                subject=name,
            )

    def _is_running(self, peer: PeerName) -> bool:
        """Return whether a peer certainly runs. The former name of a renamed host stays reachable for a while."""
        now_ms = self._context.at.mono_ms
        is_lasting = now_ms - self._reachable_since_ms.get(peer, now_ms) >= HELD_LINKS_MS
        return peer == self._context.me or peer in self._sessions.links or is_lasting


def _peers_with_one_key(facts: FactIndex) -> list[list[PeerName]]:
    """Return each group of several peers that have published the same host key."""
    holders: dict[str, list[PeerName]] = {}
    for peer, _, record in facts.all(HostKeyRecord):
        holders.setdefault(record.key, []).append(peer)
    return [peers for peers in holders.values() if len(peers) > 1]
