"""Tests that a restarted Docker container regains its manually assigned settings, even across an agent crash."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from core.effects import Answer, Ok
from core.events import (
    AttachRequested,
    CommandReceived,
    ContainerGone,
    Event,
    LookupSavedSettings,
    NameAdd,
    NameLookup,
    RestoreNames,
)
from core.types import RequestId
from sim.actions import HostIndex
from sim.gossip_metrics import GossipMetrics
from sim.run import Run
from sim.scenario import HostSpec, Scenario
from sim.world.host import CrashPlan, Host

WEB = "ab" * 32
STEP_US = 10_000
PATIENCE_US = 30_000_000
GAPS = range(3)
"""How many effects of an event are executed before the agent crashes."""


class Cluster(GossipMetrics):
    """Two hosts; the first one's agent crashes and is restarted."""

    def __init__(self) -> None:
        hosts = (HostSpec("a"), HostSpec("b", (HostIndex(0),)))
        run = Run(Scenario(seed="3", hosts=hosts, universe="10.32.0.0/24", ring="consensus", until_ms=600_000))
        run.until(3_000)
        self.world = run.world
        super().__init__(self.world, counts_bytes=False)
        self.world.watcher = self
        self.answers: dict[RequestId, Answer] = {}
        self.deaths = 0
        self._last = 10_000

    def answered(self, host: Host, answer: Answer) -> None:
        self.answers[answer.request] = answer

    def crashed(self, host: Host) -> None:
        self.deaths += 1

    def passes(self, for_us: int) -> None:
        """Advance the clock, and restart any agent that has crashed."""
        until_us = self.world.now_us + for_us
        while self.world.now_us < until_us:
            self.world.run(self.world.now_us + STEP_US)
            for host in self.world.hosts:
                if host.replica is None:
                    self.world.start(host)

    def ask(self, make: Callable[[RequestId], Event], host: int = 0) -> str:
        """Retry a request until it gets a response, as a client does while its agent is down. Return the response."""
        until_us = self.world.now_us + PATIENCE_US
        while self.world.now_us < until_us:
            self.passes(STEP_US)
            self._last += 1
            request, deaths = RequestId(self._last), self.deaths
            self.world.apply(self.world.hosts[host], make(request))
            while request not in self.answers and deaths == self.deaths and self.world.now_us < until_us:
                self.passes(STEP_US)
            if request in self.answers:
                reply = self.answers[request].reply
                return reply.text if isinstance(reply, Ok) else f"refused: {reply.why}"
        raise AssertionError("there is no answer")

    def attach(self, netns: str, *addresses: str) -> str:
        """Attach the container manually."""
        self.world.hosts[0].netns[netns] = None
        return self.ask(
            lambda request: AttachRequested(
                request, WEB, "ethwe", netns, addresses, multicast_route=True, is_by_hand=True
            )
        )


@pytest.mark.parametrize("gap", GAPS)
def test_manual_addresses_and_dns_names_survive_container_exit_and_agent_crash(gap: int) -> None:
    spared, is_over = 0, False
    while not is_over:
        cluster = Cluster()
        host = cluster.world.hosts[0]
        assert cluster.attach("/run/1", "10.9.9.1/24", "10.32.0.77/24") == "10.9.9.1/24 10.32.0.77/24"
        cluster.ask(lambda request: CommandReceived(request, NameAdd(WEB, "www", ("10.9.9.1",))))
        host.crash_plan = CrashPlan(spared, gap, power=False)
        cluster.world.end_netns(host, WEB)
        del host.netns["/run/1"]
        cluster.world.apply(host, ContainerGone(WEB))
        cluster.passes(100_000)
        _, _, *kept = cluster.ask(lambda request: CommandReceived(request, LookupSavedSettings(WEB, "/run/2"))).split()
        for cidr in kept:
            assert cluster.attach("/run/2", cidr) == cidr
        cluster.ask(lambda request: CommandReceived(request, RestoreNames(WEB, ())))
        is_over = host.crash_plan is not None
        host.crash_plan = None
        cluster.passes(10_000_000)
        there = {f"{spared} {place}": cluster.ask(_look, place) for place in (0, 1)}
        assert set(there.values()) == {"10.9.9.1"}, there
        assert kept == ["10.9.9.1/24", "10.32.0.77/24"]
        spared += 1
    assert spared > 10, "it dies at each of many moments"


def _look(request: RequestId) -> Event:
    return CommandReceived(request, NameLookup("www"))
