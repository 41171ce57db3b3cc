"""Steps that the twin itself gets wrong, or cannot judge. They are no differences of weavenet."""

from tests.plain_switch.layout import ENDS, EXPOSED, FLOATING, OUTSIDE, PLACES, ROUTER, Via
from tests.plain_switch.situation import Situation
from tests.plain_switch.steps import (
    AgeBridges,
    Datagram,
    FlushConntrack,
    MoveAddress,
    MoveGuest,
    Ping,
    Push,
    Request,
    SetPolicy,
    Step,
)


def twin_tracks_what_it_only_bridges(situation: Situation, step: Step) -> bool:
    """The twin's gateway of the outside may have seen a flow pass to the other gateway, and would not masquerade it."""
    if not isinstance(step, Datagram) or step.source != OUTSIDE:
        return False
    server = situation.end_at(step.target)
    has_called = any(
        isinstance(past, Datagram) and (past.source, past.target) == (server, OUTSIDE) for past in situation.past
    )
    return has_called and ENDS[server].gateway != ENDS[OUTSIDE].gateway


def twin_tracks_a_flow_that_has_left_its_gateway(situation: Situation, step: Step) -> bool:
    """A flow from the outside is not masqueraded if it began while its gateway held the floating address.

    A later holder may reply through the other gateway. The twin's has bridged the request, and would not masquerade.
    """
    if not isinstance(step, Request) or (step.source, step.target) != (OUTSIDE, FLOATING):
        return False
    gateway = ENDS[OUTSIDE].gateway
    began_at_gateway = any(_holder_before(situation, at) == gateway for at in situation.requests_of(step))
    return began_at_gateway and ENDS[situation.holder].gateway != gateway


def _holder_before(situation: Situation, index: int) -> str:
    return next((past.holder for past in reversed(situation.past[:index]) if isinstance(past, MoveAddress)), "")


def twin_translates_flooded_replies(situation: Situation, step: Step) -> bool:
    """Once a service's client has left its gateway's host, only the twin's flooded replies still pass that host."""
    if not isinstance(step, Push) or not situation.has_happened(AgeBridges):
        return False
    places = {guest: PLACES[place] for guest, place in situation.story.places}
    clients = []
    for past in situation.past:
        if isinstance(past, MoveGuest):
            places[past.guest] = PLACES[past.place]
        elif isinstance(past, Datagram) and past.via != Via.DIRECT and past.source in places:
            is_local = places[past.source].container and places[past.source].host == ENDS[past.source].gateway
            clients += [past.source] if is_local and past.target in (step.source, FLOATING) else []
    return any(places[client].host != ENDS[client].gateway for client in clients)


def twin_takes_a_clashing_ping_for_translated(situation: Situation, step: Step) -> bool:
    """NAT changes such a ping's identifier as DNAT, so the twin lets it return through the port on which it came."""
    if not isinstance(step, Ping) or step.via != Via.DIRECT:
        return False
    ends = situation.ends_of(step) - {FLOATING}
    ports = {situation.places[name].container or name if name in situation.places else name for name in ends}
    translated = (past for past in situation.past if isinstance(past, Ping) and past.via != Via.DIRECT)
    return len(ports) == 1 and any((past.source, past.target) == (step.source, step.target) for past in translated)


def conntrack_sees_a_detour_twice(situation: Situation, step: Step) -> bool:
    """A router that has lost the floating address forwards its packets over the same bridge, which upsets the twin."""
    return isinstance(step, MoveAddress) and not step.is_announced and situation.holder in (ROUTER, *EXPOSED)


def nat_chooses_its_own_ports(situation: Situation, step: Step) -> bool:
    """After a flush, a packet for a masqueraded client reaches the host's own socket if NAT has kept the port."""
    if not isinstance(step, Push):
        return False
    clients = situation.ends_of(step) - {step.source}
    return len(clients) > 1 and any(FlushConntrack(host) in situation.past for host in EXPOSED if host in clients)


def conntrack_holds_the_twins_policy_state(situation: Situation, step: Step) -> bool:
    """A flush makes the twin forget who has opened a connection. weavenet keeps that in its own maps."""
    if isinstance(step, SetPolicy):
        return situation.has_happened(FlushConntrack)
    has_policy = situation.story.policy is not None or situation.has_happened(SetPolicy)
    return isinstance(step, FlushConntrack) and has_policy


AVOIDED = (
    twin_tracks_what_it_only_bridges,
    twin_tracks_a_flow_that_has_left_its_gateway,
    twin_translates_flooded_replies,
    twin_takes_a_clashing_ping_for_translated,
    conntrack_sees_a_detour_twice,
    nat_chooses_its_own_ports,
    conntrack_holds_the_twins_policy_state,
)
