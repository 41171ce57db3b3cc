"""Decides whether a host is a member of the network, and if it is not, why.

No other module may conclude that from a missing record. The first row that applies decides:

| State          | Evidence                                                  | It ends when                        |
|----------------|-----------------------------------------------------------|-------------------------------------|
| `PURGED`       | The purge list names the host, and its stream is dropped  | the host publishes a newer fact     |
| `REMOVED`      | A `RetiredRecord` covers all that the host has published  | the host publishes a newer fact     |
| `UNKNOWN`      | This host has no stream of it                             | its stream arrives                  |
| `LEFT`         | Its stream has no `HomeRecord`                            | the host is launched again          |
| `REVOKED`      | The access list has revoked its key                       | the host joins with a new key       |
| `NOT_ADMITTED` | The network is locked, and has not admitted its key       | it is invited, or the lock ends     |
| `MEMBER`       | Otherwise                                                 |                                     |

Membership is independent of reachability: a member may be down, and the links of a host that has left are held for a
minute. A revoked host that was also removed is `REMOVED`, so access control must read `Context.excluded` instead.
"""

from enum import Enum

from core.context import Context
from core.facts.index import FactIndex
from core.facts.keys import home_key
from core.facts.types import HomeRecord
from core.types import PeerName


class Membership(Enum):
    """A host's relation to the network. The value completes a sentence that begins with the host's name."""

    MEMBER = "is a member"
    NOT_ADMITTED = "is not admitted to the locked network"
    REVOKED = "was revoked"
    LEFT = "has left the network with 'weave reset'"
    REMOVED = "was removed from the network"
    PURGED = "has departed, and its records were purged"
    UNKNOWN = "is unknown"

    @property
    def has_departed(self) -> bool:
        """Whether the host has given up its addresses or lost them, so that no host expects it back."""
        return self in (Membership.LEFT, Membership.REMOVED, Membership.PURGED)

    @property
    def is_excluded(self) -> bool:
        """Whether the host still has its addresses, although the members reject its connections."""
        return self in (Membership.REVOKED, Membership.NOT_ADMITTED)


def membership_of(context: Context, peer: PeerName) -> Membership:
    """Return the state of a host, as far as this host knows it. O(excluded hosts).

    The access list is not a fact, so a `Memo` that distinguishes excluded hosts from members needs `Context.excluded`
    as an argument. This host never counts as excluded, because it does not receive its own revocation.
    """
    if peer != context.me and context.is_purged(peer):
        return Membership.PURGED
    if peer in context.removed_peers():
        return Membership.REMOVED
    if context.facts.incarnation(peer) is None:
        return Membership.UNKNOWN
    if has_left(context.facts, peer):
        return Membership.LEFT
    if peer in context.excluded:
        return Membership.REVOKED if peer in context.revoked else Membership.NOT_ADMITTED
    return Membership.MEMBER


def has_left(facts: FactIndex, peer: PeerName) -> bool:
    """Return whether the last known facts of a host are those of `weave reset`, even if it was removed since.

    This is the `LEFT` row of the table, for functions that have only the facts.
    """
    return facts.get(peer, home_key(), HomeRecord) is None and facts.incarnation(peer) is not None
