"""Checks the simulator's invariant I18: in a network that is not a full mesh, links become stable after faults end.

In a large network, each host connects to only a few others. It advertises the connections that routing needs, which are
called links, and withdraws the others. The links are stable if all of these hold:

- No link has changed for `REST_US`.
- A link that one end advertises is advertised by the other end too.
- At least one end needs each link for routing, and not merely as a shortcut for its own traffic.

I9 (all containers reach each other) is checked only once the links are stable.

Which links a host needs is its own choice, because many graphs are valid. I9 and I30 check that the graph works.
"""

from collections.abc import Iterator, Sequence

from core.facts.index import FactIndex
from core.facts.keys import link_key
from core.facts.types import LinkRecord
from core.replica import Replica
from sim.simulation import Simulation
from sim.world.host import Host

REST_US = 30_000_000
"""Three times as long as a host waits for a neighbour before it skips it."""


class LinkChecks:
    """Watches the link facts of all hosts."""

    def __init__(self, simulation: Simulation, facts: FactIndex) -> None:
        """`facts` are those of the global observer."""
        self._simulation = simulation
        self._facts = facts
        self._version: tuple[int, ...] = ()
        self._since_us = 0

    def unfinished(self, replicas: Sequence[tuple[Host, Replica]]) -> Iterator[str]:
        """Yield the reasons why the graph is not stable yet."""
        if not self._simulation.scenario.sparse:
            return
        now_us, version = self._simulation.world.now_us, self._facts.version(LinkRecord)
        if version != self._version:
            self._version, self._since_us = version, now_us
        if now_us - self._since_us < REST_US:
            yield "I18: links keep changing"
        for host, replica in replicas:
            sessions = replica.mesh.sessions
            for peer in sessions.own_links.published():
                session = sessions.session(peer)
                if self._facts.get(peer, link_key(host.config.peer), LinkRecord) is None:
                    yield f"I18: only {host.name} reports its link to {peer}"
                elif session is None or not session.is_link:
                    yield f"I18: {host.name} reports a link to {peer} that neither end needs"
