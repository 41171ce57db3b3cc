"""How often each kind of step is tried, and how its fields are chosen. The generator discards what is not playable."""

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass

from tests.plain_switch import steps
from tests.plain_switch.dice import Dice
from tests.plain_switch.layout import (
    CONTAINERS,
    ENDS,
    EXPOSED,
    FLOATING,
    FORWARDERS,
    FOUNDERS,
    GUESTS,
    MAIN,
    PLACES,
    RENUMBERED,
    Link,
    Port,
    Via,
)
from tests.plain_switch.policy_rules import BLOCKS
from tests.plain_switch.situation import FIXED_PORT, Situation
from tests.plain_switch.steps import Content, Policy, Rule, Step
from tests.plain_switch.twin_rules import RESERVED_MACS

DATAGRAM_SIZES = (20, 20, 20, 1240, 1340, 4000)
"""The larger ones fit most links, fit only the default MTU by IPv4, and need several fragments."""
TRANSFER_SIZES = (1, 1, 3000, 300_000)
TOS_VALUES = (0, 0, 0xB8, 1, 2, 3)
"""A DSCP, and each value of ECN."""
REATTACHED = ("a2", "b1", "b2")
"""The others are the targets of exports, have reserved MAC addresses, or route."""
AFTERMATH_STEPS = 3
"""For this many steps after an end has changed, most traffic is its own. Soon a broadcast corrects all tables."""


@dataclass(frozen=True, slots=True)
class Draft:
    """A story that is being written, and the few choices to which it keeps."""

    dice: Dice
    situation: Situation
    cast: tuple[str, ...]
    """The ends among which steps are chosen, which may be only some of the story's."""
    places: Sequence[str]
    """Those where guests start, and to which they move from other hosts."""
    vias: Sequence[Via]
    ipv6_share: float
    silent_share: float
    has_policy: bool
    """Whether the story may have one at some time."""
    has_forwarders: bool
    """Whether its policies let some containers forward packets."""
    only_pair: tuple[str, str] | None = None
    """The client and the server of all traffic, if they are not to be chosen."""

    def member(self, among: Collection[str] = ENDS) -> str:
        """Choose one of the cast. Raises: NoSuchEnd."""
        if candidates := [name for name in self.cast if name in among]:
            return self.dice.choice(candidates)
        raise NoSuchEnd

    def pair(self) -> list[str]:
        if self.only_pair:
            return list(self.only_pair)
        changed = [name for step in self.situation.past[-AFTERMATH_STEPS:] if (name := steps.changed_end(step))]
        if not changed or self.dice.chance(0.2):
            return self.dice.sample(self.cast, 2)
        pair = [changed[-1], self.member([name for name in self.cast if name != changed[-1]])]
        return pair if self.dice.chance(0.6) else pair[::-1]

    def version(self) -> int:
        return 6 if self.dice.chance(self.ipv6_share) else 4

    def size(self) -> int:
        return self.dice.choice(DATAGRAM_SIZES)

    def connection(self) -> int:
        return self.dice.choice(list(self.situation.connections) or [0])

    def is_announced(self) -> bool:
        return not self.dice.has("silent-moves", self.silent_share)


class NoSuchEnd(Exception):
    """The cast has no end that a step needs."""


def choose_policy(dice: Dice, cast: Sequence[str], *, has_forwarders: bool) -> Policy:
    has_ingress, has_egress = dice.choice(((True, False), (True, False), (False, True), (True, True)))
    others = [name for name in cast if name not in EXPOSED]
    denied = (dice.choice(others),) if others and dice.chance(0.2) else ()
    peers = (*cast, FLOATING) if has_forwarders else cast
    ingress = _rules(dice, peers) if has_ingress else None
    egress = _rules(dice, peers) if has_egress else None
    return Policy(ingress, egress, denied, has_forwarders)


def possible_places(dice: Dice, *, has_policy: bool, has_forwarders: bool) -> list[str]:
    """Under a policy, only a forwarder may send for a guest, and the twin cannot judge a macvlan on its bridge."""
    names = list(PLACES)
    if has_policy:
        names = [name for name in names if PLACES[name].link in (Link.PORT, Link.LAN)]
        names += FORWARDERS if has_forwarders else ()
    return [name for name in names if PLACES[name].link not in dice.muted] or names


def _rules(dice: Dice, cast: Sequence[str]) -> tuple[Rule, ...]:
    ends, rules = list(dict.fromkeys((*cast, *EXPOSED))), []
    for _ in range(dice.choice((1, 1, 2, 3))):
        peers = (*dice.some(ends, 0.5), *dice.some(list(BLOCKS), 0.15))
        protocol = dice.choice(("", "", "tcp", "udp"))
        port = dice.choice((None, Port.SERVER, Port.LOW)) if protocol else None
        if peers:
            rules.append(Rule(peers, protocol, port))
    return tuple(rules)


def _request(draft: Draft) -> tuple[str, str, int, Via]:
    source, target = draft.pair()
    via = draft.dice.choice(draft.vias)
    if via != Via.DIRECT and draft.dice.chance(0.1):
        target = source
    if draft.situation.holder and draft.dice.chance(0.3):
        target = FLOATING
    return source, target, draft.version(), via


def _ports(draft: Draft, via: Via, ports: Sequence[Port]) -> tuple[Port, Port]:
    """Choose a source port, and one of these destination ports."""
    if "shared-ports" in draft.dice.muted:
        return Port.LOW if via == Via.DIRECT else Port.HIGH, Port.SERVER
    source_port = draft.dice.choice((Port.LOW, Port.LOW, Port.HIGH))
    return source_port, Port.SERVER if via in FIXED_PORT else draft.dice.choice(ports)


def _datagram(draft: Draft) -> Step:
    source, target, version, via = _request(draft)
    source_port, port = _ports(draft, via, (Port.SERVER, Port.SERVER, Port.LOW, Port.LOW, Port.CLOSED))
    return steps.Datagram(source, target, version, via, source_port, port, draft.size(), draft.dice.choice(TOS_VALUES))


def _connect(draft: Draft) -> Step:
    source, target, version, via = _request(draft)
    source_port, port = _ports(draft, via, (*[Port.SERVER] * 7, *[Port.HIGH_SERVER] * 2, Port.CLOSED))
    return steps.Connect(source, target, version, via, source_port, port, connection=len(draft.situation.past))


def _frame(draft: Draft) -> Step:
    dice, (source, other) = draft.dice, draft.pair()
    target = dice.choice((*[other] * 6, *[steps.EVERYBODY] * 3, steps.NEIGHBOUR_SWITCH))
    if target == steps.NEIGHBOUR_SWITCH:
        return steps.Frame(source, target, Content.LLC)
    if dice.chance(0.4):
        return steps.Frame(source, target, dice.choice(list(Content)))
    content = dice.choice((Content.ARP, Content.IPV4, Content.IPV6 if draft.ipv6_share else Content.IPV4))
    if target == steps.EVERYBODY and dice.chance(0.6):
        return steps.Frame(source, target, content, claimed_address=dice.choice((steps.UNSPECIFIED, steps.LINK_LOCAL)))
    if dice.chance(0.2):
        return steps.Frame(source, target, content, claimed_mac=dice.choice(RESERVED_MACS))
    return steps.Frame(source, target, content, claimed_address=dice.choice(list(ENDS)) if dice.chance() else "")


def _move_guest(draft: Draft) -> Step:
    """Half of the moves stay on their host, where only the port tells the two places apart."""
    dice, guest = draft.dice, draft.member(GUESTS)
    here = draft.situation.places[guest]
    possible = possible_places(dice, has_policy=draft.has_policy, has_forwarders=draft.has_forwarders)
    nearby = [name for name in possible if PLACES[name].host == here.host and PLACES[name] != here]
    if here.container and dice.chance():
        nearby = [name for name in nearby if PLACES[name].container]
    place = dice.choice(nearby if nearby and dice.chance() else draft.places)
    return steps.MoveGuest(guest, place, draft.is_announced(), keeps_neighbours=dice.chance(0.7))


def _move_address(draft: Draft) -> Step:
    """Under a policy, only guests and forwarders can send from the floating address."""
    if draft.has_policy:
        holder = draft.member((*GUESTS, *FORWARDERS) if draft.has_forwarders else GUESTS)
    else:
        holder = draft.member([name for name, end in ENDS.items() if MAIN in end.subnets])
    return steps.MoveAddress(holder, draft.is_announced())


def _set_offloads(draft: Draft) -> Step:
    owners = (*FOUNDERS, *(name for name in draft.cast if name in CONTAINERS))
    return steps.SetOffloads(draft.dice.choice(owners), draft.dice.chance(0.7))


def _set_policy(draft: Draft) -> Step:
    policy = choose_policy(draft.dice, draft.situation.story.cast, has_forwarders=draft.has_forwarders)
    return steps.SetPolicy(policy if draft.dice.chance(0.9) else None)


MAKERS: dict[type[Step], tuple[float, Callable[[Draft], Step]]] = {
    steps.Datagram: (20, _datagram),
    steps.Push: (6, lambda d: steps.Push(d.member(), d.size())),
    steps.Multicast: (4, lambda d: steps.Multicast(d.member(), d.version(), d.size(), d.dice.chance(0.4))),
    steps.Ping: (4, lambda d: steps.Ping(*_request(d), d.size())),
    steps.Frame: (7, _frame),
    steps.Connect: (12, _connect),
    steps.Talk: (12, lambda d: steps.Talk(d.connection(), d.dice.chance(), d.dice.choice(TRANSFER_SIZES))),
    steps.Shutdown: (2, lambda d: steps.Shutdown(d.connection(), d.dice.chance(0.3))),
    steps.Close: (3, lambda d: steps.Close(d.connection(), d.dice.chance(), d.dice.chance(0.3))),
    steps.BusyCall: (0.3, lambda d: steps.BusyCall(*d.pair(), via=Via.SERVICE)),
    steps.ChangeMac: (3, lambda d: steps.ChangeMac(d.member(CONTAINERS), d.dice.randrange(3), d.is_announced())),
    steps.MoveGuest: (3, _move_guest),
    steps.Announce: (3, lambda d: steps.Announce(d.member(GUESTS))),
    steps.MoveAddress: (2, _move_address),
    steps.Flap: (0.5, lambda d: steps.Flap(d.member(CONTAINERS))),
    steps.Reattach: (0.2, lambda d: steps.Reattach(d.member(REATTACHED), d.dice.choice((0, 3)))),
    steps.Renumber: (0.7, lambda d: steps.Renumber(d.member([RENUMBERED]))),
    steps.FlushNeighbours: (3, lambda d: steps.FlushNeighbours(d.member())),
    steps.AgeBridges: (6, lambda _: steps.AgeBridges()),
    steps.FlushConntrack: (1, lambda d: steps.FlushConntrack(d.dice.choice(EXPOSED))),
    steps.SetOffloads: (1.5, _set_offloads),
    steps.Churn: (0.7, lambda d: steps.Churn(*d.pair())),
    steps.SetPolicy: (1.2, _set_policy),
}
"""The weight of each kind of step, and the function that makes one. Slow events have low weights."""
