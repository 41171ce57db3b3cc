"""The documented cases in which a bystander overhears more unicast frames than on a plain switch."""

from dataclasses import dataclass

from tests.plain_switch.layout import CONTAINERS, ENDS, FLOATING, FORWARDERS, ROUTER, Link, Via, bystander_of
from tests.plain_switch.situation import Situation
from tests.plain_switch.steps import Request


@dataclass(frozen=True, slots=True)
class Copy:
    """A unicast frame that has reached a bystander on weavenet."""

    bystander: str
    sender: str
    receiver: str
    on_twin: tuple[str, ...]
    """The twin's bystanders that have overheard frames for the same receiver."""


def each_host_learns_for_itself(situation: Situation, copy: Copy) -> bool:
    """A frame for an address that the sender's host does not know goes to all hosts, not to a core switch."""
    host = situation.host_of(copy.sender)
    return situation.host_of(copy.bystander) != host and bystander_of(host) in copy.on_twin


def routed_packets_hide_their_sender(situation: Situation, copy: Copy) -> bool:
    """The twin bridges a service's packets with their source MAC address, and learns it. weavenet routes them.

    The host of the other end then does not know the address, whichever of its ends sends to it.
    """
    requests = [it for it in situation.past if isinstance(it, Request) and copy.receiver in situation.ends_of(it)]
    direct = {name for it in requests if it.via == Via.DIRECT for name in situation.ends_of(it)}
    translated = {name for it in requests if it.via != Via.DIRECT for name in situation.ends_of(it)}
    hosts = [situation.host_of(name) for name in translated - {copy.receiver, FLOATING}]
    return situation.host_of(copy.sender) in hosts and copy.sender not in direct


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


def bridges_flood_for_forwarders(situation: Situation, copy: Copy) -> bool:
    """Under a policy, a packet for an address behind a container passes the bridge, which may have to flood it."""
    container = situation.forwarder_of(copy.receiver) or copy.receiver
    has_foreign_address = copy.receiver in (*situation.places, situation.holder, ROUTER)
    if situation.policy is None or container not in FORWARDERS or not has_foreign_address:
        return False
    return copy.bystander == bystander_of(ENDS[container].host)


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
    bridges_flood_for_forwarders,
    bridges_never_learn_their_macvlans,
)
