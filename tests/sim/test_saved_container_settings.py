"""Tests that a restarted Docker container regains its manually assigned settings, even across an agent crash."""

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

pytestmark = pytest.mark.system
WEB = "ab" * 32
STEP_US = 10_000
TIMEOUT_US = 30_000_000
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
        self.crashes = 0
        self._last = 10_000

    def answered(self, host: Host, answer: Answer) -> None:
        self.answers[answer.request] = answer

    def crashed(self, host: Host) -> None:
        self.crashes += 1

    def advance(self, for_us: int) -> None:
        """Advance the clock, and restart any agent that has crashed."""
        until_us = self.world.now_us + for_us
        while self.world.now_us < until_us:
            self.world.run(self.world.now_us + STEP_US)
            for host in self.world.hosts:
                if host.replica is None:
                    self.world.start(host)

    def send_request(self, make_event: Callable[[RequestId], Event], host: int = 0) -> str:
        """Retry a request until it gets a response, as a client does while its agent is down. Return the response."""
        until_us = self.world.now_us + TIMEOUT_US
        while self.world.now_us < until_us:
            self.advance(STEP_US)
            self._last += 1
            request, crashes = RequestId(self._last), self.crashes
            self.world.apply(self.world.hosts[host], make_event(request))
            while request not in self.answers and crashes == self.crashes and self.world.now_us < until_us:
                self.advance(STEP_US)
            if request in self.answers:
                reply = self.answers[request].reply
                return reply.text if isinstance(reply, Ok) else f"refused: {reply.why}"
        raise AssertionError("the request timed out")

    def attach(self, netns: str, *addresses: str) -> str:
        """Attach the container manually."""
        self.world.hosts[0].netns[netns] = None
        return self.send_request(
            lambda request: AttachRequested(
                request, WEB, "ethwe", netns, addresses, multicast_route=True, is_by_hand=True
            )
        )


@pytest.mark.parametrize("gap", GAPS)
def test_manual_addresses_and_dns_names_survive_container_exit_and_agent_crash(gap: int) -> None:
    spared, is_done = 0, False
    while not is_done:
        cluster = Cluster()
        host = cluster.world.hosts[0]
        assert cluster.attach("/run/1", "10.9.9.1/24", "10.32.0.77/24") == "10.9.9.1/24 10.32.0.77/24"
        cluster.send_request(lambda request: CommandReceived(request, NameAdd(WEB, "www", ("10.9.9.1",))))
        host.crash_plan = CrashPlan(spared, gap, power=False)
        cluster.world.end_netns(host, WEB)
        del host.netns["/run/1"]
        cluster.world.apply(host, ContainerGone(WEB))
        cluster.advance(100_000)
        _, _, *saved = cluster.send_request(
            lambda request: CommandReceived(request, LookupSavedSettings(WEB, "/run/2"))
        ).split()
        for cidr in saved:
            assert cluster.attach("/run/2", cidr) == cidr
        cluster.send_request(lambda request: CommandReceived(request, RestoreNames(WEB, ())))
        is_done = host.crash_plan is not None
        host.crash_plan = None
        cluster.advance(10_000_000)
        resolved = {f"{spared} {index}": cluster.send_request(_lookup_www, index) for index in (0, 1)}
        assert set(resolved.values()) == {"10.9.9.1"}, resolved
        assert saved == ["10.9.9.1/24", "10.32.0.77/24"]
        spared += 1
    assert spared > 10, "many crash points were tested"


def _lookup_www(request: RequestId) -> Event:
    return CommandReceived(request, NameLookup("www"))
