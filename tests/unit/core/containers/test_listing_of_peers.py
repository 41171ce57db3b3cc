"""Tests when the discovery socket lists the containers of other hosts, and when a new agent replaces its list."""

from core.containers.listing import TIMER, Listing
from core.effects import ListContainers
from core.events import ListingRequested
from core.types import PeerName
from crdt.fact import Change
from tests.unit.core.containers.docker_host import DockerHost
from tests.unit.core.contexts import context_of, publish
from tests.unit.core.playbook import HIGH, of


class NewAgent:
    """An agent whose journal has one listed container on another host. It stands in for its own DNS zone."""

    def __init__(self, *, has_caught_up: bool, is_connected: bool) -> None:
        self.has_caught_up, self.is_connected = has_caught_up, is_connected
        other = DockerHost()
        other.attach("a")
        other.describe("a", labels=(("traefik.enable", "true"),))
        facts = other.replica.store.stream(other.replica.facts.me).live()
        self._context = context_of()
        publish(self._context, HIGH, *(Change(fact.key, fact.kind, fact.body) for fact in facts))
        self.listing = Listing(self._context, self)
        self.listing.requested(ListingRequested())

    def is_present(self, _peer: PeerName) -> bool:
        return self.is_connected

    def pushed(self) -> list[tuple[int, int]]:
        """Return how many containers each new push adds and removes."""
        self._context.effects.clear()
        self.listing.facts_changed()
        return [(len(push.updated), len(push.removed)) for push in of(self._context.effects, ListContainers)]


def test_nothing_is_pushed_until_the_agent_has_caught_up() -> None:
    agent = NewAgent(has_caught_up=False, is_connected=True)
    assert agent.pushed() == []
    agent.has_caught_up = True
    assert agent.pushed() == [(1, 0)]


def test_first_list_waits_a_limited_time_for_hosts_with_listed_containers() -> None:
    agent = NewAgent(has_caught_up=True, is_connected=False)
    assert agent.pushed() == []
    agent.listing.timer(TIMER)
    assert agent.pushed() == [(0, 0)]


def test_containers_are_unlisted_while_their_host_is_unreachable() -> None:
    agent = NewAgent(has_caught_up=True, is_connected=True)
    agent.pushed()
    agent.is_connected = False
    assert agent.pushed() == [(0, 1)]
    agent.is_connected = True
    assert agent.pushed() == [(1, 0)]
