"""What a story's steps have done so far, and which steps that leaves possible. It does no I/O.

The generator uses it to choose steps, and the player to skip those that shrinking has made impossible.
"""

from dataclasses import replace

from tests.plain_switch.layout import (
    BEHIND_ROUTER,
    BYSTANDERS,
    CONTAINERS,
    ENDS,
    EXPORTS,
    FLOATING,
    JOINER,
    MAIN,
    PLACES,
    ROUTER,
    SERVED,
    VERSIONS,
    Kind,
    Place,
    Port,
    Via,
)
from tests.plain_switch.steps import (
    EVERYBODY,
    LINK_LOCAL,
    UNSPECIFIED,
    Announce,
    BusyCall,
    ChangeMac,
    Churn,
    Close,
    Connect,
    Content,
    Datagram,
    Flap,
    FlushNeighbours,
    Frame,
    Join,
    MoveAddress,
    MoveGuest,
    Multicast,
    Ping,
    Policy,
    Push,
    Reattach,
    Renumber,
    Request,
    SetOffloads,
    SetPolicy,
    Shutdown,
    Step,
    Story,
    Talk,
)

FIXED_PORT = (Via.CLUSTER_IP, Via.NODE_PORT, Via.EXPORT)
"""These lead only to the server port."""


class Situation:
    """The state of a story between two steps."""

    def __init__(self, story: Story) -> None:
        self.story = story
        self.past: list[Step] = []
        self.places = {guest: PLACES[place] for guest, place in story.places}
        self.policy = story.policy
        self.holder = ""
        """The end that has the floating address."""
        self.connections: dict[int, Connect] = {}
        self.shutdowns: dict[int, Shutdown] = {}
        """Those of the half-closed connections."""
        self.silent_moves: dict[str, int] = {}
        """For each guest that has not announced its last move, the index of that move in `past`."""

    def advance(self, step: Step) -> None:
        self.past.append(step)
        match step:
            case Connect():
                self.connections[step.connection] = step
            case Shutdown():
                self.shutdowns[step.connection] = step
            case Close():
                del self.connections[step.connection]
            case MoveAddress():
                self.holder = step.holder
            case MoveGuest():
                self.places[step.guest] = PLACES[step.place]
                self._lose_interface(step.guest)
                self.silent_moves[step.guest] = len(self.past) - 1
                if step.is_announced:
                    del self.silent_moves[step.guest]
            case Announce():
                del self.silent_moves[step.guest]
            case Reattach() | Renumber():
                self._lose_interface(step.container)
            case SetPolicy():
                self.policy = step.policy

    def is_possible(self, step: Step) -> bool:
        match step:
            case Request():
                return self._can_request(step)
            case Shutdown():
                return step.connection in self.connections and step.connection not in self.shutdowns
            case Talk() | Close():
                is_shut = self.shutdowns.get(step.connection) == Shutdown(step.connection, step.is_from_server)
                return step.connection in self.connections and not is_shut
            case Multicast():
                is_valid = step.version in ENDS[step.source].versions and (step.version == 4 or not step.is_broadcast)
                return self.is_on_segment(step.source) and is_valid
            case Frame():
                return self._can_send_frame(step)
            case Push():
                return self.is_present(step.source)
            case Churn():
                has_gateway = step.source in CONTAINERS and MAIN in ENDS[step.source].subnets
                return has_gateway and self._can_request(Request(step.source, step.target, 4, Via.SERVICE))
            case Announce():
                return step.guest in self.silent_moves
            case MoveAddress():
                return self.is_on_segment(step.holder)
            case Reattach():
                return not self.guests_in(step.container)
            case Renumber():
                return self.is_present(step.container) and not self.has_happened(Renumber)
            case ChangeMac() | Flap():
                # The agent would undo both in a container of `weave attach`.
                return ENDS[step.container].kind in (Kind.CNI, Kind.DOCKER)
            case FlushNeighbours():
                return self.is_present(step.end)
            case SetOffloads():
                return step.owner not in ENDS or self.is_present(step.owner)
        return True

    def has_happened(self, *kinds: type[Step]) -> bool:
        return any(isinstance(step, kinds) for step in self.past)

    def is_present(self, name: str) -> bool:
        return name in self.story.cast and self._exists(name)

    def is_on_segment(self, name: str) -> bool:
        return self.is_present(name) and ENDS[name].kind != Kind.EXTERNAL

    def end_at(self, target: str) -> str:
        """Return the end that has a target's address; empty if there is none."""
        return self.holder if target == FLOATING else target

    def ends_of(self, step: Step) -> set[str]:
        """Return the ends that may take part in a step's traffic, and `FLOATING` if it may use that address."""
        match step:
            case Talk() | Shutdown() | Close():
                return self.ends_of(self.connections[step.connection])
            case Request() | Frame():
                return {step.source, step.target, self.end_at(step.target)} - {""}
            case Push():
                served = (it for it in self.past if isinstance(it, Datagram) and it.target in (step.source, FLOATING))
                return {step.source}.union(*map(self.ends_of, served))
        return set()

    def place_of(self, target: str) -> Place | None:
        """Return where a target is, if it is a guest."""
        return self.places.get(self.end_at(target))

    def requests_of(self, step: Step) -> dict[int, Request]:
        """Return the earlier requests whose connection or flow a step may continue, by their index in `past`."""
        return {at: it for at, it in enumerate(self.past) if isinstance(it, Request) and _continues(step, it)}

    def calls_of(self, step: Step) -> list[Request]:
        """Return the requests that a step makes or may continue."""
        return [it for it in (*self.requests_of(step).values(), step) if isinstance(it, Request)]

    def places_before(self, index: int) -> dict[str, Place]:
        """Return where the guests were before a past step."""
        moves = ((step.guest, step.place) for step in self.past[:index] if isinstance(step, MoveGuest))
        return {guest: PLACES[place] for guest, place in (*self.story.places, *moves)}

    def policy_before(self, index: int) -> Policy | None:
        """Return the policy that was in force before a past step."""
        later = [step.policy for step in self.past[:index] if isinstance(step, SetPolicy)]
        return later[-1] if later else self.story.policy

    def host_of(self, name: str) -> str:
        """Return the host at which an end or a bystander is connected to the segment."""
        if name in BYSTANDERS:
            return BYSTANDERS[name]
        return self.places[name].host if name in self.places else ENDS[name].host or ENDS[name].gateway

    def forwarder_of(self, name: str) -> str:
        """Return the container that an end is behind; empty if there is none."""
        if name == BEHIND_ROUTER:
            return ROUTER
        return self.places[name].container if name in self.places else ""

    def guests_in(self, container: str) -> list[str]:
        return [guest for guest, place in self.places.items() if place.container == container]

    def _exists(self, name: str) -> bool:
        return self.story.setup.has_end(name) and (ENDS[name].host != JOINER or self.has_happened(Join))

    def _lose_interface(self, name: str) -> None:
        if self.holder == name:
            self.holder = ""

    def _can_request(self, step: Request) -> bool:
        server = self.end_at(step.target)
        if not (self.is_present(step.source) and self.is_present(server)):
            return False
        if step.version not in ENDS[step.source].versions or step.version not in ENDS[server].versions:
            return False
        if isinstance(step, BusyCall):
            return step.source in CONTAINERS and step.via == Via.SERVICE and step.target in SERVED
        if step.via == Via.DIRECT:
            return step.source != server
        if step.via in FIXED_PORT and (
            isinstance(step, Ping) or (isinstance(step, Datagram | Connect) and step.port != Port.SERVER)
        ):
            return False
        is_external = ENDS[step.source].kind == ENDS[server].kind == Kind.EXTERNAL
        return step.target in (EXPORTS if step.via == Via.EXPORT else SERVED) and not is_external

    def _can_send_frame(self, step: Frame) -> bool:
        if step.claimed_address in (UNSPECIFIED, LINK_LOCAL):
            return self.is_on_segment(step.source) and step.target == EVERYBODY
        if step.claimed_address and not self._exists(step.claimed_address):
            return False
        versions = ENDS[step.claimed_address or step.source].versions
        if step.content == Content.IPV6 and versions != VERSIONS:
            return False
        if (step.claimed_address or step.claimed_mac) and step.source not in CONTAINERS:
            return False
        is_target_valid = step.target not in ENDS or (self.is_on_segment(step.target) and step.target != step.source)
        return self.is_on_segment(step.source) and is_target_valid


def _continues(step: Step, request: Request) -> bool:
    match step, request:
        case Talk() | Shutdown() | Close(), Connect():
            return step.connection == request.connection
        case Push(), Datagram():
            return request.target in (step.source, FLOATING)
        case Datagram(), Datagram():
            return step.sockets == request.sockets
        case Connect(), Connect():
            return replace(step, connection=request.connection) == request
        case Ping(), Ping():
            return replace(step, size=request.size) == request
    return False
