"""A server and hosts at home, and helpers for the tests of who dials whom."""

import random
import subprocess
from dataclasses import replace

import pytest

from core.effects import Dial
from core.replica import Replica
from core.views.past_status import Past
from core.views.status import Status
from core.views.why.evidence import LiveState
from core.views.why.explain import explain
from sim.actions import HostIndex, Kill, Start
from sim.scenario import HostSpec
from sim.world.names import address_of, peer_name
from tests.support.released_agent import Release
from tests.unit.sim.watched import SimulatedNetwork

VPS, ANN, BOB, FAR, STRANGER = map(HostIndex, range(5))
HOUR_MS = 3_600_000
HOME = (
    HostSpec("vps"),
    HostSpec("ann", (VPS,), behind_nat=True, lan="home"),
    HostSpec("bob", (VPS,), behind_nat=True, lan="home"),
)
TWO_HOMES = (
    HostSpec("vps"),
    HostSpec("ann", (VPS,), behind_nat=True, lan="home"),
    HostSpec("bob", (VPS,), behind_nat=True, lan="office"),
)


def network_of(hosts: tuple[HostSpec, ...], *, password: bool = True, **fields: object) -> SimulatedNetwork:
    network = SimulatedNetwork(hosts, password=password, until_ms=10 * HOUR_MS, **fields)
    network.run.snapshot_every_ms = 60_000
    return network


def replica_of(network: SimulatedNetwork, host: int) -> Replica:
    replica = network.world.hosts[host].replica
    assert isinstance(replica, Replica)
    return replica


def status_of(network: SimulatedNetwork, host: int) -> Status:
    return replica_of(network, host).describe(network.world.hosts[host].clock.at(network.world.now_us))


def is_direct(network: SimulatedNetwork, one: int = ANN, other: int = BOB) -> bool:
    return replica_of(network, one).mesh.next_hops.get(peer_name(other)) == peer_name(other)


def dials(network: SimulatedNetwork, host: int, to: int) -> list[int]:
    """Return the times at which a host has dialled the private address of another."""
    dial = Dial(f"{address_of(to)}:6783")
    return [at_ms for at_ms, index, _, effects in network.history if index == host and dial in effects]


def why(network: SimulatedNetwork, host: int, name: str) -> list[str]:
    """Return the lines of the short `weave why`."""
    replica, machine = replica_of(network, host), network.world.hosts[host]
    streams = [replica.store.delta_for(origin, 0) for origin in replica.store.origins()]
    past = Past(machine.config, streams, 0, random.Random(1))
    snapshot = replica.snapshot(machine.clock.at(network.world.now_us))
    steps = explain(name, past, (), "", agent=LiveState(dial_plan=snapshot.dial_plan, snapshot=snapshot)).steps
    return [step.text for step in steps if step.is_main]


def reconfigure(network: SimulatedNetwork, host: HostIndex, **options: object) -> None:
    network.perform(Kill(host))
    machine = network.world.hosts[host]
    machine.config = replace(machine.config, **options)  # type: ignore[arg-type]  # tests may set any option
    network.perform(Start(host))


def run_release(network: SimulatedNetwork, host: HostIndex, commit: str) -> None:
    """Restart a host with the code of a release. Skips in a shallow clone."""
    try:
        release = Release(commit)
    except subprocess.CalledProcessError:
        pytest.skip(f"this copy of the repository lacks the commit {commit}")
    network.perform(Kill(host))
    network.world.hosts[host].make = release.start
    network.perform(Start(host))
