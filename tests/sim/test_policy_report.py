"""Compares the report of `weave policy apply` with simulated packets, before and after each of a series of files."""

import random
from itertools import product

from core.containers.description import READY, Description
from core.views.policy_report.report import policy_report
from sim.actions import ApplyPolicy, Attach
from sim.checks.expectations import lines_of
from sim.faults.policies import SPECS, document_of
from tests.unit.core.views.policy_report.shop import changes
from tests.unit.sim.watched import THREE, A, B, C, SimulatedNetwork

SERVICES = {"one": (A, "app=a"), "two": (A, "app=b"), "three": (B, "app=a"), "four": (C, "app=b")}
FILES = [(number, spec) for number in (0, 1, 0) for spec in range(len(SPECS))]
"""Each sample replaces the previous one: first on its own, and then beside another policy."""


def project() -> SimulatedNetwork:
    """Return a network without a policy, on which each service depends on port 80 of all others."""
    network = SimulatedNetwork(THREE)
    for name, (host, label) in SERVICES.items():
        others = tuple(other for other in SERVICES if other != name)
        description = Description(
            name, name, READY, True, project="shop", service=name, depends_on=others, exposed=("80/tcp",)
        )
        assert network.perform(Attach(host, name, label=label)) == [True]
        network.simulation.docker.change(network.world.hosts[host], name, description)
    network.wait(10_000)
    return network


def working_connections(network: SimulatedNetwork) -> set[str]:
    return {
        line.replace(" -> ", " to ").removesuffix(":80")
        for host in network.world.hosts
        for line in lines_of(network.simulation, host, "reaches", port_suffix=":80")
    }


def on_exposed_port(lines: list[str]) -> set[str]:
    """Return each pair of services that the lines name, such as `one to two`."""
    pairs = set()
    for line in (it for it in lines if it.startswith("among ") or " to " in it):
        names = line.partition(";")[0].removesuffix(", on 80/tcp").replace("shop/", "")
        clients, _, servers = names.removeprefix("among ").partition(" to ")
        for client, server in product(clients.split(", "), (servers or clients).split(", ")):
            if client != server and client in SERVICES and server in SERVICES:
                pairs.add(f"{client} to {server}")
    return pairs


def test_every_host_reports_exactly_the_connections_whose_packets_change() -> None:
    network, entropy = project(), random.Random(1)
    cut_count = opened_count = 0
    for number, spec in FILES:
        _, document = document_of(number, spec)
        snapshots = (host.replica.snapshot(host.clock.at(network.world.now_us)) for host in network.world.hosts)
        report, *others = (policy_report(snapshot, (document,)) for snapshot in snapshots)
        assert others == [report, report]
        before = working_connections(network)
        assert network.perform(ApplyPolicy(entropy.choice((A, B, C)), number, spec)) == [True]
        network.wait(3_000)
        after = working_connections(network)
        cut, opened = map(on_exposed_port, changes(report))
        # A line describes the state after the file, so it may also name a port that was closed, or open, already.
        assert (cut & before, opened - before) == (before - after, after - before), document
        assert (cut & after, opened - after) == (set(), set()), document
        cut_count += len(cut)
        opened_count += len(opened)
    assert cut_count
    assert opened_count
