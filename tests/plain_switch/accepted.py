"""Every accepted difference between weavenet and a plain switch, as one named rule with its reason.

A rule either keeps a step out of stories (`AVOIDED`), corrects what the twin saw (`CORRECTIONS`), ends a story whose
networks have parted (`has_outlived_twin`), or lets a bystander overhear a frame (`OVERHEARD`). Keep each as narrow as
possible, and never add one for a fault. `docs/reference/switch-differences.md` lists those that applications notice.

`observation.Sighting` has no source port, because NAT may choose any.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace

from tests.plain_switch.eras import Era
from tests.plain_switch.layout import (
    CONTAINERS,
    ENDS,
    EXPOSED,
    FLOATING,
    HOSTS,
    MAIN,
    OUTSIDE,
    PLACES,
    ROUTER,
    Link,
    Place,
    Port,
    Via,
    bystander_of,
)
from tests.plain_switch.observation import Observation
from tests.plain_switch.situation import Situation
from tests.plain_switch.steps import (
    NEIGHBOUR_SWITCH,
    AgeBridges,
    BlockVxlan,
    Change,
    ChangeMac,
    Churn,
    Close,
    Connect,
    Content,
    Datagram,
    Flap,
    FlushConntrack,
    Frame,
    MoveAddress,
    MoveGuest,
    Multicast,
    Ping,
    Policy,
    Push,
    Reattach,
    Request,
    Rule,
    SetPolicy,
    Shutdown,
    Step,
    Talk,
    Traffic,
    UseSleeve,
    changed_end,
)

TAGGED = (Content.VLAN, Content.QINQ, Content.PRIORITY)


def is_playable(situation: Situation, step: Step) -> bool:
    return situation.is_possible(step) and not any(rule(situation, step) for rule in AVOIDED)


def corrected(situation: Situation, step: Traffic, expected: Observation, seen: Observation) -> Observation:
    """Return what weavenet's applications must see, given what the twin's did."""
    for rule in CORRECTIONS:
        expected = rule(situation, step, expected, seen)
    return expected


# -- Steps that stories avoid ----------------------------------------------------------------------------------------


def macs_do_not_age(situation: Situation, step: Step) -> bool:
    """A switch finds a guest that has moved silently by flooding, once it has forgotten it. weavenet does not forget.

    ARP finds the guest sooner than that in both, but stories freeze its timers.
    """
    story = (*situation.past, step)
    has_silent_move = any(isinstance(other, MoveGuest) and not other.is_announced for other in story)
    return has_silent_move and any(isinstance(other, AgeBridges | Flap | Reattach) for other in story)


def unicast_teaches_only_two_hosts(situation: Situation, step: Step) -> bool:
    """A core switch learns a silent move from any frame that crosses it, and then finds the guest for all hosts.

    On weavenet, a unicast frame teaches only the hosts of its sender and its receiver.
    """
    for guest, at in situation.silent_moves.items():
        move, *later = situation.past[at:]
        sent = [past for past in later if isinstance(past, Datagram | Ping | Frame) and past.source == guest]
        if not move.keeps_neighbours and not any(isinstance(past, Frame) for past in sent):
            continue
        # Between two guests, a frame may pass only the bridge.
        receivers = [past.target for past in sent if _is_direct(past) and past.target in (*CONTAINERS, *EXPOSED)]
        taught = [situation.host_of(end) for name in receivers if MAIN in ENDS[name].subnets for end in (guest, name)]
        if _may_need_other_hosts(situation, step, guest, taught):
            return True
    return False


def _may_need_other_hosts(situation: Situation, step: Step, guest: str, hosts: list[str]) -> bool:
    """Return whether a step may send to a guest from another host than these, without first teaching that host."""
    if isinstance(step, Talk | Shutdown | Close):
        request = situation.connections[step.connection]
        ends = (request.source, request.target)[:: -1 if step.is_from_server else 1]
    elif isinstance(step, Request | Frame | Churn):
        request, ends = step, (step.source, step.target)
    else:
        return isinstance(step, Push)
    sender, receiver = map(situation.end_at, ends)
    if guest not in (sender, receiver):
        return False
    if not _is_direct(request) or any(name in ENDS and not situation.is_on_segment(name) for name in ends):
        return True
    return receiver == guest and (not sender or situation.host_of(sender) not in hosts)


def _is_direct(step: Step) -> bool:
    return isinstance(step, Frame) or (isinstance(step, Request) and step.via == Via.DIRECT)


def macvlans_register_without_a_frame(situation: Situation, step: Step) -> bool:
    """A bridge gives its own macvlans a copy of every frame. weavenet learns of a move only from a frame."""
    return isinstance(step, MoveGuest) and not step.is_announced and PLACES[step.place].link == Link.MACVLAN


def plain_ports_have_no_hairpin_mode(situation: Situation, step: Step) -> bool:
    """With `br_netfilter`, the bridge forwards a translated frame itself, and not to the port on which it came."""
    places, calls = _translated_calls(situation, step)
    return any(_share_a_plain_port(places, client, server) for client, server in calls)


def _share_a_plain_port(places: dict[str, Place], client: str, server: str) -> bool:
    place = places.get(client)
    if place is None or place != places.get(server):
        return False
    return place.link == Link.LAN or (place.link == Link.PORT and client == server)


def plain_ports_need_bridge_netfilter(situation: Situation, step: Step) -> bool:
    """Without it, a bridge takes the replies of a translated connection from a plain port straight to the client.

    That is so on a plain switch too, but the twin cannot show it.
    """
    if situation.story.has_bridge_netfilter:
        return False
    places, calls = _translated_calls(situation, step)
    return any(
        ENDS[client].host == ENDS[client].gateway == places[server].host and places[server].link != Link.NESTED
        for client, server in calls
        if server in places
    )


def _translated_calls(situation: Situation, step: Step) -> tuple[dict[str, Place], list[tuple[str, str]]]:
    """Return the guests' places after a step, and both ends of each translated request that it makes or moves."""
    places, requests = situation.places, [step]
    if isinstance(step, MoveGuest):
        places, requests = {**places, step.guest: PLACES[step.place]}, situation.past
    translated = (it for it in requests if isinstance(it, Request) and it.via != Via.DIRECT)
    return places, [(it.source, situation.end_at(it.target)) for it in translated]


def firewall_rejects_on_the_second_bridge(situation: Situation, step: Step) -> bool:
    """With `br_netfilter`, the host's firewall already sees a packet on the second bridge, where it is not reassembled.

    It sends no ICMP error for a fragment. Nor does a rejected packet teach our bridge its sender's address.
    """
    if not isinstance(step, Request) or step.via != Via.EMPTY_SERVICE:
        return False
    client = situation.place_of(step.source)
    return client is not None and client.link == Link.LAN and client.host == ENDS[step.source].gateway


def host_calls_its_own_floating_address(situation: Situation, step: Step) -> bool:
    """The call stays in the host's stack, where any of its addresses may become the source."""
    is_translated = isinstance(step, Request) and step.via != Via.DIRECT
    return is_translated and step.target == FLOATING and step.source == situation.holder and step.source in HOSTS


def peers_mix_services_and_addresses(situation: Situation, step: Step) -> bool:
    """Port moves cannot tell apart two UDP peers that use each other's services and addresses from the same ports."""
    if not isinstance(step, Datagram):
        return False
    same = [past for past in (*situation.past, step) if isinstance(past, Datagram) and _sockets(past) == _sockets(step)]
    service_clients = {past.source for past in same if past.via != Via.DIRECT}
    return len(service_clients) == 2 and any(past.via == Via.DIRECT for past in same)


def _sockets(datagram: Datagram) -> tuple[int, set[tuple[str, Port]]]:
    return datagram.version, {(datagram.source, datagram.source_port), (datagram.target, datagram.port)}


def moved_ports_stay_with_their_kind_of_port(situation: Situation, step: Step) -> bool:
    """A clash is resolved by the eBPF programs of the client's host for a guest in a container, and otherwise by NAT.

    Neither takes over what the other has recorded before a migration.
    """
    if not isinstance(step, MoveGuest | Datagram | Connect):
        return False
    places = {guest: PLACES[place] for guest, place in situation.story.places}
    direct, translated, migrated = set(), set(), set()
    for past in (*situation.past, step):
        if isinstance(past, Datagram | Connect):
            key = past.source, past.target, past.source_port, past.port, past.version, type(past)
            (direct if past.via == Via.DIRECT else translated).add(key)
        elif isinstance(past, MoveGuest):
            old, places[past.guest] = places[past.guest], PLACES[past.place]
            was_nested, is_nested = old.link == Link.NESTED, places[past.guest].link == Link.NESTED
            if was_nested != is_nested:
                migrated |= {key for key in direct | translated if past.guest in key[:2]}
            elif is_nested and old.host != places[past.guest].host:
                migrated |= {key for key in direct & translated if past.guest == key[0]}
    return bool(direct & translated & migrated)


def conntrack_has_not_seen_direct_connections(situation: Situation, step: Step) -> bool:
    """It first sees one when a guest has moved to a plain port. It picks up data, but finds a FIN or RST `invalid`."""
    if not situation.story.drops_invalid or not isinstance(step, Shutdown | Close):
        return False
    ends = situation.ends_of(step)
    for past in reversed(situation.past):
        if isinstance(past, Connect | Talk) and past.connection == step.connection:
            break
        if isinstance(past, MoveGuest) and past.guest in ends and PLACES[past.place].link != Link.NESTED:
            return True
    return False


def twin_tracks_what_it_only_bridges(situation: Situation, step: Step) -> bool:
    """The twin's gateway of the outside may have seen a flow pass to the other gateway, and would not masquerade it."""
    if not isinstance(step, Datagram) or step.source != OUTSIDE:
        return False
    server = situation.end_at(step.target)
    has_called = any(
        isinstance(past, Datagram) and (past.source, past.target) == (server, OUTSIDE) for past in situation.past
    )
    return has_called and ENDS[server].gateway != ENDS[OUTSIDE].gateway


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


def replies_need_the_hosts_neighbour_entry(situation: Situation, step: Step) -> bool:
    """The host routes a service's replies, so it must learn a client's new MAC address. `br_netfilter` bridges them."""
    if not isinstance(step, ChangeMac) or step.is_announced:
        return False
    requests = (past for past in situation.past if isinstance(past, Request))
    return any(request.source == step.container and request.via != Via.DIRECT for request in requests)


def tagged_frames_from_a_host(situation: Situation, step: Step) -> bool:
    """A raw socket on the bridge, or on a macvlan of it, leaves the tag in the frame's data.

    Subnet isolation cannot look behind it there, so the host's own containers do not get the frame.
    """
    if not isinstance(step, Frame) or step.content not in TAGGED:
        return False
    place = situation.place_of(step.source)
    return step.source in HOSTS or (place is not None and place.link == Link.MACVLAN)


def full_maps_forget_udp(situation: Situation, step: Step) -> bool:
    """After an entry was evicted, a UDP server's packets are lost until its client sends again."""
    last_churn = max((at for at, past in enumerate(situation.past) if isinstance(past, Churn)), default=0)
    forgotten = [past for past in situation.past[:last_churn] if isinstance(past, Datagram)]
    if isinstance(step, Push):
        return any(past.target in (step.source, FLOATING) for past in forgotten)
    return isinstance(step, Datagram) and any(
        (past.source, past.source_port, past.port) == (step.target, step.port, step.source_port) for past in forgotten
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


def conntrack_remembers_denied_datagrams(situation: Situation, step: Step) -> bool:
    """The programs drop a call of a service only after conntrack has recorded it, unlike a rule in `forward`.

    The endpoint's own datagrams between the same ports then count as replies, if they pass that conntrack: from a plain
    port to the client, or to the host that has masqueraded the client.
    """
    has_policy = situation.story.policy is not None or situation.has_happened(SetPolicy)
    if not has_policy or not isinstance(step, Datagram):
        return False
    calls = (past for past in situation.past if isinstance(past, Datagram) and past.via != Via.DIRECT)
    return any(
        (call.target, call.port, call.source_port) == (step.source, step.source_port, step.port)
        and (step.target == call.source if step.source in situation.places else step.target in EXPOSED)
        for call in calls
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
    is_reverse = isinstance(step, Datagram) and _sockets(step) == _sockets(request)
    return (is_reverse or isinstance(step, Push)) and step.source == request.target


def nat_chooses_its_own_ports(situation: Situation, step: Step) -> bool:
    """After a flush, a packet for a masqueraded client reaches the host's own socket if NAT has kept the port."""
    if not isinstance(step, Push):
        return False
    clients = situation.ends_of(step) - {step.source}
    return len(clients) > 1 and any(FlushConntrack(host) in situation.past for host in EXPOSED if host in clients)


def masquerading_keeps_the_port(situation: Situation, step: Step) -> bool:
    """kube-proxy's own rule gives a host's call of a cluster IP a random port. Ours comes first, and keeps the port.

    Such a call then survives a flush, but it can take the tuple of a direct connection that conntrack has forgotten.
    """
    if not isinstance(step, Datagram | Connect) or step.source not in EXPOSED:
        return False
    flushes = (at for at, past in enumerate(situation.past) if past == FlushConntrack(step.source))
    forgotten = (past for past in situation.past[: max(flushes, default=0)] if isinstance(past, Datagram | Connect))
    return any(
        (past.source, past.source_port, past.port) == (step.source, step.source_port, step.port)
        and situation.end_at(past.target) == situation.end_at(step.target)
        and (past.via == Via.CLUSTER_IP) != (step.via == Via.CLUSTER_IP)
        for past in forgotten
    )


def conntrack_holds_the_twins_policy_state(situation: Situation, step: Step) -> bool:
    """A flush makes the twin forget who has opened a connection. weavenet keeps that in its own maps."""
    has_policy = situation.story.policy is not None or situation.has_happened(SetPolicy)
    return isinstance(step, FlushConntrack) and has_policy


AVOIDED: tuple[Callable[[Situation, Step], bool], ...] = (
    macs_do_not_age,
    unicast_teaches_only_two_hosts,
    macvlans_register_without_a_frame,
    plain_ports_have_no_hairpin_mode,
    plain_ports_need_bridge_netfilter,
    firewall_rejects_on_the_second_bridge,
    host_calls_its_own_floating_address,
    peers_mix_services_and_addresses,
    moved_ports_stay_with_their_kind_of_port,
    conntrack_has_not_seen_direct_connections,
    twin_tracks_what_it_only_bridges,
    twin_translates_flooded_replies,
    twin_takes_a_clashing_ping_for_translated,
    conntrack_sees_a_detour_twice,
    replies_need_the_hosts_neighbour_entry,
    tagged_frames_from_a_host,
    full_maps_forget_udp,
    policies_guess_the_server_by_its_port,
    policies_take_the_next_speaker_for_the_client,
    replies_through_conntrack_outlive_their_policy,
    conntrack_remembers_denied_datagrams,
    nat_chooses_its_own_ports,
    masquerading_keeps_the_port,
    conntrack_holds_the_twins_policy_state,
)


# -- Settings that stories avoid -------------------------------------------------------------------------------------


def sleeve_ignores_congestion(era: Era) -> bool:
    """The sleeve's packets are not ECN-capable, so a congested underlay cannot mark the packets inside them."""
    return era.setup.is_encrypted or any(isinstance(change, BlockVxlan | UseSleeve) for change in era.changes)


# -- Corrections of what the twin saw --------------------------------------------------------------------------------


def services_are_routed(situation: Situation, step: Traffic, expected: Observation, seen: Observation) -> Observation:
    """A translated packet's TTL may be one lower: weavenet's host routes it, whereas `br_netfilter` only bridges it."""
    if not any(isinstance(past, Datagram) and past.via != Via.DIRECT for past in (*situation.past, step)):
        return expected
    routed = {sighting: replace(sighting, ttl=sighting.ttl - 1) for sighting in expected.sightings}
    sightings = (
        routed[sighting] if routed[sighting] in seen.sightings else sighting for sighting in expected.sightings
    )
    return replace(expected, sightings=tuple(sorted(sightings)))


def switch_protocols_stay_on_their_host(
    situation: Situation, step: Traffic, expected: Observation, _: Observation
) -> Observation:
    """Frames for `01:80:c2:…` do not cross hosts. A Linux bridge without spanning tree forwards that protocol's."""
    if not isinstance(step, Frame) or step.target != NEIGHBOUR_SWITCH:
        return expected
    host = situation.host_of(step.source)
    local = (s for s in expected.sightings if situation.host_of(s.end) == host)
    return replace(expected, sightings=tuple(local))


CORRECTIONS = (services_are_routed, switch_protocols_stay_on_their_host)


# -- The end of a story ----------------------------------------------------------------------------------------------


def has_outlived_twin(situation: Situation, step: Traffic, expected: Observation, seen: Observation) -> bool:
    """After a disruption, weavenet may deliver what the twin loses. The networks have then parted.

    Its agents announce addresses again, and its direct paths need neither conntrack nor the bridges' tables.
    """
    is_lost = not expected.is_complete or not expected.deliveries
    # A closed port's refusal also shows that the packet has arrived, and so does the reset that a step has sent.
    arrival = "ECONNRESET" if isinstance(step, Close) and step.is_reset else "ECONNREFUSED"
    has_arrived = not expected.sightings and any(sighting.what == arrival for sighting in seen.sightings)
    has_more = seen.deliveries > expected.deliveries or has_arrived
    return is_lost and has_more and _is_disrupted(situation, step)


def _is_disrupted(situation: Situation, step: Traffic) -> bool:
    """Return whether an event has concerned the ends of a step. Between other ends, a delivery may be a leak."""
    if isinstance(step, Multicast):
        return False
    if situation.has_happened(FlushConntrack):
        return True
    ends = situation.ends_of(step)
    # A guest's ARP request does not reach its own container, but the announcements after a change complete the entry.
    has_own_guest = any(guest in ends for name in ends for guest in situation.guests_in(name))
    if has_own_guest and situation.has_happened(Change):
        return True
    changed = (FLOATING if isinstance(past, MoveAddress) else changed_end(past) for past in situation.past)
    return any(name in ends for name in changed)


# -- Frames that bystanders overhear ---------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class Copy:
    """A unicast frame that has reached a bystander on weavenet."""

    bystander: str
    sender: str
    receiver: str
    on_twin: tuple[str, ...]
    """The twin's bystanders that have overheard frames for the same receiver."""


def may_overhear(situation: Situation, copy: Copy) -> bool:
    return copy.sender in ENDS and any(rule(situation, copy) for rule in OVERHEARD)


def each_host_learns_for_itself(situation: Situation, copy: Copy) -> bool:
    """A frame for an address that the sender's host does not know goes to all hosts, not to a core switch."""
    host = situation.host_of(copy.sender)
    return situation.host_of(copy.bystander) != host and bystander_of(host) in copy.on_twin


def routed_packets_hide_their_sender(situation: Situation, copy: Copy) -> bool:
    """The twin bridges a service's packets with their source MAC address, and learns it. weavenet routes them."""
    ends = {copy.sender, copy.receiver}
    requests = [past for past in situation.past if isinstance(past, Request) and ends <= situation.ends_of(past)]
    return bool(requests) and all(request.via != Via.DIRECT for request in requests)


def bridges_flood_for_plain_ports(situation: Situation, copy: Copy) -> bool:
    """The bridge does not learn from frames that bypass it, so it floods what a plain port sends to such an address.

    Only the other plain ports of that host get the copies.
    """
    place = situation.places.get(copy.sender)
    return place is not None and place.link != Link.NESTED and copy.bystander == bystander_of(place.host)


def bridges_flood_hairpin_frames(situation: Situation, copy: Copy) -> bool:
    """A frame for an address behind the sender's own port goes to the bridge, which may be in hairpin mode.

    If the bridge has forgotten that address, the plain ports of the host get copies.
    """
    places = situation.places
    sender, receiver = (places[name].container if name in places else name for name in (copy.sender, copy.receiver))
    return sender == receiver and sender in CONTAINERS and copy.bystander == bystander_of(ENDS[sender].host)


def bridges_never_learn_their_macvlans(situation: Situation, copy: Copy) -> bool:
    """Both networks flood such a guest's frames on its host, unless the bridge still knows its previous place.

    weavenet's bridge forgets that place sooner, because it has not seen the frames that bypassed it.
    """
    place = situation.places.get(copy.receiver)
    return place is not None and place.link == Link.MACVLAN and situation.host_of(copy.bystander) == place.host


OVERHEARD = (
    each_host_learns_for_itself,
    routed_packets_hide_their_sender,
    bridges_flood_for_plain_ports,
    bridges_flood_hairpin_frames,
    bridges_never_learn_their_macvlans,
)
