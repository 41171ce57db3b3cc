"""The documented limits of policies, which concern connections that are older than the policy."""

from __future__ import annotations

from tests.plain_switch.layout import CONTAINERS, ENDS, OUTSIDE, Port, Via
from tests.plain_switch.situation import Situation
from tests.plain_switch.steps import (
    Close,
    Connect,
    Datagram,
    Policy,
    Push,
    Request,
    Rule,
    SetPolicy,
    Shutdown,
    Step,
    Talk,
)


def policies_guess_the_server_by_its_port(situation: Situation, step: Step) -> bool:
    """Hosts track a connection only under a policy. Of one that is older, they take the lower port for the server."""
    is_first_policy = isinstance(step, SetPolicy) and situation.policy is None
    return is_first_policy and any(connect.port == Port.HIGH_SERVER for connect in situation.connections.values())


def policies_take_the_next_speaker_for_the_client(situation: Situation, step: Step) -> bool:
    """In a UDP flow that is older than the first policy, a server that sends next does so from its service's address.

    The client's ingress rules must then allow that address, whereas the twin's firewall sees the server's own.
    """
    if situation.policy is None or situation.policy.ingress is None:
        return False
    policy, older = situation.story.policy, []
    for past in situation.past:
        if isinstance(past, SetPolicy):
            policy = past.policy
        elif isinstance(past, Datagram) and past.via != Via.DIRECT and past.source in CONTAINERS and policy is None:
            older.append(past)
    return any(_is_lone_reply(situation, step, call) for call in older)


def replies_through_conntrack_outlive_their_policy(situation: Situation, step: Step) -> bool:
    """A new policy stops such a connection's requests. The programs allow what the host's conntrack calls a reply."""
    last_policy = max((at for at, past in enumerate(situation.past) if isinstance(past, SetPolicy)), default=0)
    older = [past for past in situation.past[:last_policy] if isinstance(past, Datagram | Connect)]
    return any(
        _is_lone_reply(situation, step, it) and _passes_conntrack(situation, it) and _may_be_denied(situation, it)
        for it in older
    )


def _may_be_denied(situation: Situation, request: Request) -> bool:
    """Return False if the policy plainly allows a request, as by a rule that names the peer and no protocol."""
    policy, client = situation.policy or Policy(), ENDS[request.source]
    is_local = client.host == client.gateway and request.via != Via.NODE_PORT
    keeps_source = is_local or (request.via == Via.DIRECT and request.source != OUTSIDE)
    may_send = _names(policy.egress, request.target) and request.target not in policy.denied
    may_receive = _names(policy.ingress, request.source if keeps_source else client.gateway)
    return (request.source in CONTAINERS and not may_send) or (request.target in CONTAINERS and not may_receive)


def _names(rules: tuple[Rule, ...] | None, peer: str) -> bool:
    return rules is None or any(peer in rule.peers and not rule.protocol for rule in rules)


def _passes_conntrack(situation: Situation, request: Request) -> bool:
    ends = situation.ends_of(request)
    has_plain_port = situation.story.has_bridge_netfilter and any(name in situation.places for name in ends)
    return request.via != Via.DIRECT or OUTSIDE in ends or has_plain_port


def _is_lone_reply(situation: Situation, step: Step, request: Datagram | Connect) -> bool:
    """Return whether a step is from a request's server, and succeeds without a packet from its client."""
    if isinstance(request, Connect):
        is_one_way = isinstance(step, Shutdown | Close) or request.connection in situation.shutdowns
        is_own = isinstance(step, Talk | Shutdown | Close) and step.connection == request.connection
        return is_own and is_one_way and step.is_from_server
    is_reverse = isinstance(step, Datagram) and step.sockets == request.sockets
    return (is_reverse or isinstance(step, Push)) and step.source == request.target


AVOIDED = (
    policies_guess_the_server_by_its_port,
    policies_take_the_next_speaker_for_the_client,
    replies_through_conntrack_outlive_their_policy,
)
