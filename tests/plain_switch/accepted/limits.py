"""The documented limits of switching and NAT, including those that Linux bridges share.

The client's host resolves a clash of source ports by moving the later connection (`datapath/bpf/port_clash.h`), within
these limits:

- Only TCP and UDP are moved. An IPv6 packet may have up to five extension headers.
- If both handshakes overlap, or the server's answer is lost, the later connection takes a second longer.
- A UDP flow that has been idle for 30 seconds no longer holds its port. If the other flow takes that port, the idle one
  is moved when it resumes, so the server sees a new source port.
- A UDP flow to the server's own address can also lose its port if the client's host has no record of it. A host starts
  to record outgoing datagrams at its first translated connection, so it knows an older flow only once the client sends
  again. It keeps records for a quarter of its connection capacity, and evicts the least recently used.
- After the host's conntrack table is flushed, a UDP flow may be moved although nothing clashes with it.
- A TCP connection is reset if the client's route to the server changes from its host's gateway address to the direct
  path.
- A moved connection can break if a virtual machine migrates.
- Two containers on one host that use each other's services and addresses from fixed UDP ports can see a wrong source,
  or lose datagrams.
- For a server on another port of the bridge, or behind the migration gateway, clashes are resolved only with
  `br_netfilter`.

A moved connection may get another port than the kernel would choose.

A guest that migrates is affected as follows:

- Without sending anything: Its old place is never forgotten, whereas a switch floods after five minutes, and a bridge
  knows its own macvlans at once. ARP or neighbour discovery finds it, as does any frame that it sends.
- Without announcing it, and then sends unicast: Only the sender's and the receiver's hosts learn the new place. The
  others learn it from the guest's next broadcast or frame for them.
- To a port of the bridge, on a host that drops `invalid` packets: Conntrack has not seen its TCP connections that
  bypassed the bridge, so a FIN or RST is dropped until either end has sent data.
- From a container, while it is connected to a service of that host: On another host, its replies are no longer
  translated. On a port of the same bridge, they are translated only with `br_netfilter`. Linux bridges share this
  limit.
- While one of its connections has a moved source port: That connection can break if the guest is the client and changes
  hosts, or if it is a server on a port of the bridge and arrives at or leaves the client's host.
- From a container to a port of the bridge, or back: Its connections with a moved source port break, and clashes with
  its older connections are not resolved.
"""

from collections.abc import Sequence
from dataclasses import replace
from operator import attrgetter

from tests.plain_switch.eras import Era
from tests.plain_switch.layout import (
    BEHIND_ROUTER,
    CONTAINERS,
    ENDS,
    EXPOSED,
    FLOATING,
    HOSTS,
    MAIN,
    OUTSIDE,
    PLACES,
    ROUTED_MTU,
    Link,
    Place,
    Port,
    Via,
)
from tests.plain_switch.observation import Observation
from tests.plain_switch.situation import Situation
from tests.plain_switch.steps import (
    NEIGHBOUR_SWITCH,
    AgeBridges,
    BlockVxlan,
    BusyCall,
    ChangeMac,
    Churn,
    Close,
    Connect,
    Content,
    Datagram,
    Flap,
    FlushConntrack,
    Frame,
    MarkRules,
    MoveGuest,
    Ping,
    Push,
    Reattach,
    Request,
    Shutdown,
    Step,
    Talk,
    Traffic,
    UseSleeve,
)

TAGGED = (Content.VLAN, Content.QINQ, Content.PRIORITY)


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
        knows_a_neighbour = move.keeps_neighbours or _may_have_answered_arp(situation, guest, later)
        if not knows_a_neighbour and not any(isinstance(past, Frame) for past in sent):
            continue
        # Between two guests, a frame may pass only the bridge.
        receivers = [past.target for past in sent if _is_direct(past) and past.target in (*CONTAINERS, *EXPOSED)]
        taught = [situation.host_of(end) for name in receivers if MAIN in ENDS[name].subnets for end in (guest, name)]
        if _may_need_other_hosts(situation, step, guest, taught):
            return True
    return False


def _may_have_answered_arp(situation: Situation, guest: str, steps: Sequence[Step]) -> bool:
    """Return whether another end may have been the first to send. The guest then needs no broadcast of its own."""
    for step in steps:
        if isinstance(step, Request) and step.source == guest:
            return False
        requests = [step] if isinstance(step, Request) else situation.requests_of(step).values()
        if any(guest in situation.ends_of(request) for request in requests):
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
    for client, server in calls:
        container = places[client].container if client in places else client
        is_on_plain_port = server in places and places[server].link != Link.NESTED
        if container and is_on_plain_port and ENDS[container].host == ENDS[client].gateway == places[server].host:
            return True
    return False


def _translated_calls(situation: Situation, step: Step) -> tuple[dict[str, Place], list[tuple[str, str]]]:
    """Return the guests' places after a step, and both ends of each translated request that it makes or moves."""
    places, requests = situation.places, [step]
    if isinstance(step, MoveGuest):
        places, requests = {**places, step.guest: PLACES[step.place]}, situation.past
    translated = (it for it in requests if isinstance(it, Request) and it.via != Via.DIRECT)
    return places, [(it.source, situation.end_at(it.target)) for it in translated]


def migrated_clients_need_bridge_netfilter(situation: Situation, step: Step) -> bool:
    """A host does not masquerade a guest in one of its containers, because the programs steer the replies to its NAT.

    Once the guest has migrated to a plain port, only `br_netfilter` would translate the replies in such a connection.
    """
    if situation.story.has_bridge_netfilter:
        return False
    for at, call in situation.requests_of(step).items():
        if call.via == Via.DIRECT or call.source not in situation.places:
            continue
        old, new = situation.places_before(at)[call.source], situation.places[call.source]
        if old.container and not new.container and old.host == new.host == ENDS[call.source].gateway:
            return True
    return False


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
    same = [past for past in (*situation.past, step) if isinstance(past, Datagram) and past.sockets == step.sockets]
    service_clients = {past.source for past in same if past.via != Via.DIRECT}
    return len(service_clients) == 2 and any(past.via == Via.DIRECT for past in same)


def first_translated_call_takes_an_older_flows_port(situation: Situation, step: Step) -> bool:
    """A host records direct UDP flows only from its first translated connection on, so that one may take their port.

    A push shows that only after a busy call, which the server does not take for its last client.
    """
    if not isinstance(step, Push):
        return False
    direct_clients = set()
    for past in situation.past:
        if not isinstance(past, Request) or situation.end_at(past.target) != step.source:
            continue
        if isinstance(past, Datagram) and past.via == Via.DIRECT and past.source_port == Port.HIGH:
            direct_clients.add((past.source, past.version))
        elif isinstance(past, BusyCall) and (past.source, past.version) in direct_clients:
            return True
    return False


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


def moved_ports_stay_with_local_or_remote_servers(situation: Situation, step: Step) -> bool:
    """The same holds if a server on a plain port migrates to or from its client's host, where NAT resolves clashes."""
    for at, call in situation.requests_of(step).items():
        if call.target not in situation.places or not _has_clash(situation, call):
            continue
        old, new = situation.places_before(at)[call.target], situation.places[call.target]
        if not new.container and old.host != new.host and ENDS[call.source].host in (old.host, new.host):
            return True
    return False


def _has_clash(situation: Situation, call: Request) -> bool:
    """Return whether a client has used a call's ports both directly and through a service."""
    if not isinstance(call, Datagram | Connect):
        return False
    tuple_of = attrgetter("source", "target", "source_port", "port", "version")
    vias = {it.via for it in situation.past if type(it) is type(call) and tuple_of(it) == tuple_of(call)}
    return Via.DIRECT in vias and len(vias) > 1


def routed_replies_follow_the_hosts_path_mtu(situation: Situation, step: Step) -> bool:
    """The host routes a service's replies, so it fragments them to a path MTU that it knows. A bridge does not."""
    if not isinstance(step, Datagram | Ping | Push) or step.size <= ROUTED_MTU:
        return False
    if not any(call.source == BEHIND_ROUTER and call.via != Via.DIRECT for call in situation.calls_of(step)):
        return False
    path = {BEHIND_ROUTER, ENDS[BEHIND_ROUTER].gateway}
    return any(isinstance(past, Request) and path <= situation.ends_of(past) for past in situation.past)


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


def masquerading_keeps_the_port(situation: Situation, step: Step) -> bool:
    """kube-proxy's own rule gives a host's call of a cluster IP a random port. Ours comes first, and keeps the port.

    Such a call then survives a flush, but it can take the tuple of another connection that conntrack has forgotten.
    """
    if not isinstance(step, Datagram | Connect) or step.source not in EXPOSED:
        return False
    flushes = (at for at, past in enumerate(situation.past) if past == FlushConntrack(step.source))
    forgotten = (past for past in situation.past[: max(flushes, default=0)] if isinstance(past, Datagram | Connect))
    return any(
        (past.source_port, past.port) == (step.source_port, step.port)
        and situation.end_at(past.target) == situation.end_at(step.target)
        and _shares_the_hosts_port(past, step)
        for past in forgotten
    )


def _shares_the_hosts_port(earlier: Request, hosts_call: Request) -> bool:
    """Return whether both may leave the host from one port, although kube-proxy's rule would keep them apart."""
    if earlier.source == hosts_call.source:
        return (earlier.via == Via.CLUSTER_IP) != (hosts_call.via == Via.CLUSTER_IP)
    may_be_masqueraded = earlier.source == OUTSIDE or earlier.via != Via.DIRECT
    return may_be_masqueraded and ENDS[earlier.source].gateway == hosts_call.source and hosts_call.via == Via.CLUSTER_IP


AVOIDED = (
    macs_do_not_age,
    unicast_teaches_only_two_hosts,
    macvlans_register_without_a_frame,
    plain_ports_have_no_hairpin_mode,
    plain_ports_need_bridge_netfilter,
    migrated_clients_need_bridge_netfilter,
    firewall_rejects_on_the_second_bridge,
    host_calls_its_own_floating_address,
    peers_mix_services_and_addresses,
    first_translated_call_takes_an_older_flows_port,
    moved_ports_stay_with_their_kind_of_port,
    moved_ports_stay_with_local_or_remote_servers,
    routed_replies_follow_the_hosts_path_mtu,
    conntrack_has_not_seen_direct_connections,
    replies_need_the_hosts_neighbour_entry,
    tagged_frames_from_a_host,
    full_maps_forget_udp,
    masquerading_keeps_the_port,
)


# -- Settings that stories avoid -------------------------------------------------------------------------------------


def sleeve_ignores_congestion(era: Era) -> bool:
    """The sleeve's packets are not ECN-capable, so a congested underlay cannot mark the packets inside them."""
    return era.setup.is_encrypted or any(isinstance(change, BlockVxlan | UseSleeve) for change in era.changes)


def overwrites_the_policys_marks(rules: MarkRules) -> bool:
    """A rule that restores the whole mark clears the bits that egress policies need. `weave doctor` reports it."""
    return rules == MarkRules.SAVE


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
