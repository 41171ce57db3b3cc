"""Decides how a query is answered: from our records, after a wait for them, by another DNS server, or with an error.

The event loop (`worker.py`) calls one method for each kind of socket. Each returns the response: empty for none, or
None if it follows later through `Client.reply`.
"""

from functools import partial

from adapters.dns_server.answers import Table
from adapters.dns_server.held_queries import HeldQueries
from adapters.dns_server.members import first_label
from adapters.dns_server.relays import Relays, RelaySockets
from adapters.dns_server.slow_path import reply_to
from adapters.dns_server.upstream import Client, Upstream
from adapters.dns_server.wire import (
    HEADER_SIZE,
    HOST_TYPES,
    NOERROR,
    NXDOMAIN,
    PTR,
    RCODE_MASK,
    REFUSED,
    SERVFAIL,
    failure,
    labels_of,
    name_bytes,
    name_text,
    question_of,
)
from core.defaults import DNS_CHECK_LABEL, DNS_SERVER
from core.dns.answer_types import LOCAL, Member
from core.dns.outcome import Outcome
from core.dns.queriers import Querier, packed_address
from core.dns.resolution import Referral, Resolution, resolve, resolve_for_addresses

CHECK_LABEL = first_label(name_bytes(f"{DNS_CHECK_LABEL}."))
CHECK_ANSWER = (Member(packed_address(DNS_SERVER), 0, LOCAL),)
"""Its TTL is 0, so that no cache hides a later failure."""


class Resolver:
    """The records, and the other servers."""

    def __init__(self, table: Table, upstream: Upstream, held: HeldQueries, relays: Relays) -> None:
        self.table = table
        self.servers: tuple[tuple[str, int], ...] = ()
        """The host's upstream servers."""
        self.confined: frozenset[bytes] = frozenset()
        """The addresses of the clients that must resolve no external names."""
        self.is_partial = False
        """The records of other hosts may still be missing."""
        self._upstream = upstream
        self._held = held
        self._relays = relays

    def answer_if_certain(self, query: bytes) -> bytes | None:
        """The fast path where NXDOMAIN may be wrong, and is left to the slow path."""
        reply = self.answer_if_common(query)
        return None if _is_nxdomain(reply) else reply

    def answer_if_common(self, query: bytes) -> bytes | None:
        """The fast path while some responses depend on the client, and are left to the slow path."""
        return None if self._varies(query) else self.table.answer(query)

    def answer_or_forward(self, query: bytes, client: Client) -> bytes | None:
        """Answer a client that has no other server."""
        reply = self._answer_by_source(query, client)
        if self.is_partial and _is_nxdomain(reply):
            return self._held.hold(query, client, self.answer_or_forward)
        if reply is None and self.confined and packed_address(client.address) in self.confined:
            return failure(query, REFUSED)
        return _forward(query, client, self._upstream, self.servers) if reply is None else reply

    def answer_or_refuse(self, query: bytes, client: Client) -> bytes | None:
        """Answer a client that has fallback servers: refuse external names and unknown single-label names."""
        reply = self._answer_by_source(query, client)
        if self.is_partial and _is_nxdomain(reply):
            return self._held.hold(query, client, self.answer_or_refuse)
        return failure(query, REFUSED) if _is_for_others(query, reply) else reply

    def answer_host(self, query: bytes, client: Client) -> bytes | None:
        """Answer the host's own resolver. It is our upstream server too, so a forwarded query would return here."""
        reply = self._answer_by_source(query, client)
        if _is_rejected(reply):
            return reply
        if _name_of(query) == CHECK_LABEL + self.table.domain:
            return self.table.answer_with(query, CHECK_ANSWER, is_tcp=client.is_tcp)
        if question_of(query)[-4:] == PTR:
            reply = failure(query, NXDOMAIN) if reply is None else self.table.with_full_name(reply)
        if self.is_partial and _is_nxdomain(reply):
            return self._held.hold(query, client, self.answer_host)
        return failure(query, REFUSED) if reply is None else reply

    def answer_or_relay(self, relay: RelaySockets, query: bytes, client: Client) -> bytes | None:
        """Answer at a container's relay: forward to its own servers what we cannot answer outside our domain."""
        reply, again = self._answer(query, client), partial(self.answer_or_relay, relay)
        if reply and reply[3] & RCODE_MASK == REFUSED:
            # The query is for another class, such as CHAOS.
            return self._relay(relay, query, client)
        if _is_rejected(reply):
            return reply
        if relay.is_removed:
            return self._relay(relay, query, client)
        name = _name_of(query)
        if relay.querier is None:
            if reply is None and not self._is_for_some(name):
                return self._relay(relay, query, client)
            self._relays.record_activity(relay)
            return relay.held.hold(query, client, again)
        _, members, referral = self._resolve(name, relay.querier, client)
        if relay.is_confined and referral is Referral.FORWARD and members:
            # These are local containers, for which Docker would otherwise answer.
            referral = None
        if referral is None:
            reply = self.table.answer_with(query, members, is_tcp=client.is_tcp)
        elif referral is not Referral.TABLE:
            reply = None
        if self.is_partial and (referral is Referral.MISSING or _is_nxdomain(reply)):
            return self._held.hold(query, client, again)
        if reply is None:
            return self._relay(relay, query, client)
        is_known = any(reply[6:8]) or (referral is None and question_of(query)[-4:] in HOST_TYPES)
        return reply if is_known or name.endswith(self.table.domain) else self._relay(relay, query, client)

    def _relay(self, relay: RelaySockets, query: bytes, client: Client) -> bytes | None:
        # Docker knows the names on a proxied container's local networks, and a single label reaches no outsider's zone.
        if relay.is_confined and not (relay.servers and len(labels_of(_name_of(query)) or ()) == 1):
            return failure(query, REFUSED)
        if relay.servers:
            self._relays.record_activity(relay)
        return _forward(query, client, relay.upstream, relay.servers)

    def _resolve(self, name: bytes, querier: Querier | None, client: Client) -> Resolution:
        if querier is not None and (querier.name or querier.addresses):
            return resolve(self.table, name_text(name), querier, self._relays.local)
        return resolve_for_addresses(self.table, name_text(name), (packed_address(client.address),))

    def _answer_by_source(self, query: bytes, client: Client) -> bytes | None:
        reply = self._answer(query, client)
        if reply is None or _is_rejected(reply) or not self._varies(query):
            return reply
        _, members, referral = self._resolve(_name_of(query), None, client)
        return self.table.answer_with(query, members, is_tcp=client.is_tcp) if referral is None else reply

    def _answer(self, query: bytes, client: Client) -> bytes | None:
        """Return the response that is the same for all clients; None for an external name."""
        return self.table.answer(query, is_tcp=client.is_tcp) or reply_to(query, self.table, is_tcp=client.is_tcp)

    def _is_for_some(self, name: bytes) -> bool:
        """Return whether the containers of some project or network resolve a name."""
        return name_text(name) in self.table.members.by_name or name_text(name) in self.table.on_networks

    def _varies(self, query: bytes) -> bool:
        return first_label(query[HEADER_SIZE:]).lower() in self.table.members.varying_labels


def _forward(query: bytes, client: Client, upstream: Upstream, servers: tuple[tuple[str, int], ...]) -> bytes | None:
    if not servers:
        upstream.outcomes[Outcome.NO_RESPONSE] += 1
        return failure(query, SERVFAIL)
    upstream.forward(query, client, servers)
    return None


def _name_of(query: bytes) -> bytes:
    return question_of(query)[:-4].lower()


def _is_for_others(query: bytes, reply: bytes | None) -> bool:
    return reply is None or (_is_nxdomain(reply) and len(labels_of(_name_of(query)) or ()) == 1)


def _is_rejected(reply: bytes | None) -> bool:
    """Return whether a response rejects the query itself. Those of the table, in contrast, have records."""
    return reply is not None and (not any(reply[6:10]) or reply[3] & RCODE_MASK not in (NOERROR, NXDOMAIN))


def _is_nxdomain(reply: bytes | None) -> bool:
    return reply is not None and len(reply) > 3 and reply[3] & RCODE_MASK == NXDOMAIN
