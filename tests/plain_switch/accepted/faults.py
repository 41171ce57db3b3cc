"""The known faults of weavenet, which `limits.md` lists. A fix replaces its rule with a stored story."""

from collections.abc import Iterator
from operator import attrgetter

from tests.plain_switch.accepted.policy_limits import may_be_denied
from tests.plain_switch.layout import (
    CONTAINERS,
    ENDS,
    FLOATING,
    FORWARDERS,
    OUTSIDE,
    Via,
)
from tests.plain_switch.observation import Observation
from tests.plain_switch.situation import Situation
from tests.plain_switch.steps import Connect, Datagram, Frame, Step, Traffic


def conntrack_remembers_denied_datagrams(situation: Situation, step: Step) -> bool:
    """The programs drop a call of a service only after conntrack has recorded it, unlike a rule in `forward`.

    A guest on a plain port can then reply to a container whose call was denied.
    """
    if not isinstance(step, Datagram) or step.target not in CONTAINERS:
        return False
    place = situation.place_of(step.source)
    is_from_plain_port = place is not None and not place.container
    return is_from_plain_port and step.target in _denied_clients(situation, step)


def denied_calls_stay_masqueraded(situation: Situation, step: Step) -> bool:
    """Conntrack also keeps the masquerading of a guest's denied call after that guest has moved into a container."""
    for at, call in situation.requests_of(step).items():
        if call.via == Via.DIRECT or call.source not in situation.places:
            continue
        old, new = situation.places_before(at)[call.source], situation.places[call.source]
        if new.container and old != new and may_be_denied(situation.policy_before(at), call):
            return True
    return False


def denied_datagrams_take_a_port_of_the_host(
    situation: Situation, step: Traffic, expected: Observation, seen: Observation
) -> Observation:
    """What a server sends to the port with which its host has masqueraded a denied call reaches nobody."""
    if not isinstance(step, Datagram) or seen.sightings:
        return expected
    gateways = [ENDS[client].gateway for client in _denied_clients(situation, step)]
    return Observation() if step.target in gateways else expected


def _denied_clients(situation: Situation, step: Datagram) -> Iterator[str]:
    """Yield the clients of translated calls that a policy may have denied, and whose ports a step uses in reverse."""
    for at, call in enumerate(situation.past):
        if not isinstance(call, Datagram) or (call.via == Via.DIRECT and call.source != OUTSIDE):
            continue
        if _has_reply_ports(situation, step, call) and may_be_denied(situation.policy_before(at), call):
            yield call.source


def _has_reply_ports(situation: Situation, step: Datagram, call: Datagram) -> bool:
    is_from_server = step.source == situation.end_at(call.target) and step.version == call.version
    return is_from_server and (step.source_port, step.port) == (call.port, call.source_port)


def forwarded_calls_count_as_the_forwarders(situation: Situation, step: Step) -> bool:
    """When a forwarded packet passes the stack of its forwarder's host, policies there see the forwarder's address."""
    if situation.policy is None or situation.policy.ingress is None:
        return False
    for call in situation.calls_of(step):
        if call.via == Via.DIRECT or not situation.policy.selects(call.target):
            continue
        forwarder = situation.forwarder_of(call.source)
        if forwarder and ENDS[forwarder].host == ENDS[call.source].gateway == ENDS[call.target].host:
            return True
    return False


def services_behind_a_local_forwarder_cannot_reply(situation: Situation, step: Step) -> bool:
    """A translated request for an address behind a local container is not tracked, so its reply counts as a request."""
    if situation.policy is None or situation.policy.ingress is None:
        return False
    for call in situation.calls_of(step):
        if call.via == Via.DIRECT or call.target in CONTAINERS or not situation.policy.selects(call.source):
            continue
        client, server = ENDS[call.source], situation.end_at(call.target)
        forwarder = situation.forwarder_of(server) or server
        if forwarder in FORWARDERS and ENDS[forwarder].host == client.host == client.gateway:
            return True
    return False


def forwarded_clients_cannot_share_a_port(situation: Situation, step: Step) -> bool:
    """Under a policy, a client behind a container gets no replies from a server's own address if its port was moved.

    That happens if it has first used the same port for a service of that container's host.
    """
    if situation.policy is None:
        return False
    sockets_of = attrgetter("source", "target", "source_port", "port", "version")
    for call in situation.calls_of(step):
        forwarder = situation.forwarder_of(call.source)
        is_local = bool(forwarder) and ENDS[forwarder].host == ENDS[call.source].gateway
        if not (is_local and isinstance(call, Connect | Datagram) and call.via == Via.DIRECT):
            continue
        alike = (past for past in situation.past if type(past) is type(call) and sockets_of(past) == sockets_of(call))
        if any(past.via != Via.DIRECT for past in alike):
            return True
    return False


def conntrack_sees_half_of_a_forwarded_connection(situation: Situation, step: Step) -> bool:
    """Under a policy, packets to an address behind a container pass the bridge, and those from it do not.

    With `br_netfilter`, conntrack then finds TCP segments and ICMP messages `invalid`.
    """
    if situation.policy is None or not situation.story.drops_invalid or isinstance(step, Frame):
        return False
    ends = situation.ends_of(step)
    is_floating_forwarded = FLOATING in ends and situation.holder in CONTAINERS
    return is_floating_forwarded or any(map(situation.forwarder_of, ends))


AVOIDED = (
    conntrack_remembers_denied_datagrams,
    denied_calls_stay_masqueraded,
    forwarded_calls_count_as_the_forwarders,
    services_behind_a_local_forwarder_cannot_reply,
    forwarded_clients_cannot_share_a_port,
    conntrack_sees_half_of_a_forwarded_connection,
)
CORRECTIONS = (denied_datagrams_take_a_port_of_the_host,)
