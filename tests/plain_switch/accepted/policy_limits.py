"""The documented limits of policies, which concern connections that are older than the policy."""

from collections.abc import Iterator

from tests.plain_switch.layout import CONTAINERS, ENDS, INNER_CONTAINERS, OUTSIDE, Port, Via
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
    return is_first_policy and any(map(_has_higher_server_port, situation.connections.values()))


def _has_higher_server_port(connect: Connect) -> bool:
    """A node port is above the clients' ports, and only the host that translates it sees the server's own."""
    is_remote_container = connect.source in CONTAINERS and not _is_local(connect.source)
    return connect.port == Port.HIGH_SERVER or (connect.via == Via.NODE_PORT and is_remote_container)


def policies_take_the_next_speaker_for_the_client(situation: Situation, step: Step) -> bool:
    """In a UDP flow that is older than the first policy, a server that sends next does so from its service's address.

    The client's ingress rules must then allow that address, whereas the twin's firewall sees the server's own.
    """
    if situation.policy is None or situation.policy.ingress is None:
        return False
    return any(_is_lone_reply(situation, step, call) for call in _translated_before_any_policy(situation))


def egress_rules_see_the_host_in_an_older_flow(situation: Situation, step: Step) -> bool:
    """A server that sends next in such a flow opens it, and addresses a masqueraded client as its host.

    The server's egress rules must then allow that host, whereas the twin's firewall sees the client.
    """
    if situation.policy is None or situation.policy.egress is None:
        return False
    masqueraded = filter(_is_masqueraded, _translated_before_any_policy(situation))
    return any(_is_lone_reply(situation, step, call) for call in masqueraded)


def _translated_before_any_policy(situation: Situation) -> list[Datagram]:
    """Return the datagrams that containers have sent to services while there was no policy."""
    policy, older = situation.story.policy, []
    for past in situation.past:
        if isinstance(past, SetPolicy):
            policy = past.policy
        elif isinstance(past, Datagram) and past.via != Via.DIRECT and past.source in CONTAINERS and policy is None:
            older.append(past)
    return older


def replies_through_conntrack_outlive_their_policy(situation: Situation, step: Step) -> bool:
    """A new policy stops a connection's requests, but a container still receives what conntrack calls replies.

    That matters if the server is no container, or if the host has masqueraded the client.
    """
    return any(_has_unchecked_replies(situation, request) for request in _newly_denied(situation, step))


def ingress_rules_let_a_server_finish(situation: Situation, step: Step) -> bool:
    """Without an egress policy, a container's packets for its host's stack are never dropped as replies.

    So a server's packets still reach a masqueraded client that is now denied, although that client's are dropped.
    """
    if situation.policy is None or situation.policy.egress is not None:
        return False
    return any(
        _is_masqueraded(call) and ENDS[call.target].host == ENDS[call.source].gateway
        for call in _newly_denied(situation, step)
        if call.target in CONTAINERS
    )


def egress_to_a_host_includes_its_masqueraded_clients(situation: Situation, step: Step) -> bool:
    """A server addresses an outside client as the host that masquerades it, but the twin's firewall sees the client.

    So a rule that allows UDP to that host lets the server keep sending to a client that is now denied.
    """
    if situation.policy is None or situation.policy.egress is None:
        return False
    udp_peers = {peer for rule in situation.policy.egress if rule.protocol != "tcp" for peer in rule.peers}
    if udp_peers.isdisjoint((ENDS[OUTSIDE].gateway, "subnet")):
        return False
    return any(isinstance(call, Datagram) and call.source == OUTSIDE for call in _newly_denied(situation, step))


def _newly_denied(situation: Situation, step: Step) -> Iterator[Request]:
    """Yield the requests to which a step replies, and which a later policy may have denied."""
    for at, request in situation.requests_of(step).items():
        is_older = any(isinstance(past, SetPolicy) for past in situation.past[at:])
        if is_older and _is_lone_reply(situation, step, request) and may_be_denied(situation.policy, request):
            yield request


def _has_unchecked_replies(situation: Situation, request: Request) -> bool:
    if request.source not in CONTAINERS:
        return False
    if request.target in CONTAINERS:
        return _is_local(request.source) and _is_masqueraded(request)
    has_plain_port = situation.story.has_bridge_netfilter and situation.place_of(request.target) is not None
    return request.via != Via.DIRECT or request.target == OUTSIDE or has_plain_port


def may_be_denied(policy: Policy | None, request: Request) -> bool:
    """Return False if a policy plainly allows a request, as by a rule that names the peer and no protocol."""
    if policy is None:
        return False
    gateway, is_local = ENDS[request.source].gateway, _is_local(request.source)
    servers = [request.target] if is_local or request.via == Via.DIRECT else [request.target, gateway, "services"]
    may_send = all(_names(policy.egress, name) for name in servers) and request.target not in policy.denied
    clients = [request.source, gateway] if _is_masqueraded(request) else [request.source]
    may_receive = all(_names(policy.ingress, name) for name in clients)
    return (policy.selects(request.source) and not may_send) or (policy.selects(request.target) and not may_receive)


def _is_local(client: str) -> bool:
    """Return whether an end is a container on the host that translates its calls."""
    return ENDS[client].host == ENDS[client].gateway


def _is_masqueraded(request: Request) -> bool:
    if request.via == Via.DIRECT:
        return request.source == OUTSIDE
    crosses_subnets = (request.source in INNER_CONTAINERS) != (request.target in INNER_CONTAINERS)
    return not _is_local(request.source) or request.via == Via.NODE_PORT or crosses_subnets


def _names(rules: tuple[Rule, ...] | None, peer: str) -> bool:
    return rules is None or any(peer in rule.peers and not rule.protocol for rule in rules)


def _is_lone_reply(situation: Situation, step: Step, request: Request) -> bool:
    """Return whether a step is from a request's server, and succeeds without a packet from its client."""
    if isinstance(request, Connect):
        is_one_way = isinstance(step, Shutdown | Close) or request.connection in situation.shutdowns
        is_own = isinstance(step, Talk | Shutdown | Close) and step.connection == request.connection
        return is_own and is_one_way and step.is_from_server
    is_reverse = isinstance(step, Datagram) and step.sockets == request.sockets
    return (is_reverse or isinstance(step, Push)) and step.source == situation.end_at(request.target)


AVOIDED = (
    policies_guess_the_server_by_its_port,
    policies_take_the_next_speaker_for_the_client,
    egress_rules_see_the_host_in_an_older_flow,
    replies_through_conntrack_outlive_their_policy,
    ingress_rules_let_a_server_finish,
    egress_to_a_host_includes_its_masqueraded_clients,
)
