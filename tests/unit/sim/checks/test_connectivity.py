"""Tests that the harness does none of the product's work, and that I30 and I31 apply where the world allows."""

from dataclasses import replace
from unittest.mock import patch

import pytest

from core.events import CommandReceived, Connect, LinkDown
from core.mesh.connections import dial_rules
from core.mesh.connections.dialler import Dialler
from sim import Expectation, HostSpec, Scenario, Step, play
from sim.actions import AllocateAddresses, Attach, FillDisk, ForgetTarget, Heal, ShutDown, Split
from sim.checks.working_paths import WorkingPaths
from sim.expected.state import Violation
from sim.faults.injection import end_faults
from tests.unit.sim.watched import THREE, TWO, A, B, C, SimulatedNetwork

ATTACHED = tuple(Step(1_000, Attach(index, f"c{index}")) for index in (A, B, C))
PARTITION = Scenario("1", THREE, "10.32.0.0/24", "seed", 50_000, (*ATTACHED, Step(5_000, Split((C,)))))


def test_end_of_faults_gives_no_command_except_to_undo_a_forget() -> None:
    network = SimulatedNetwork(THREE)
    network.perform(ForgetTarget(C, A))
    network.clear_history()
    end_faults(network.simulation)
    commands = [[event.command for event in network.events(host, CommandReceived)] for host in (A, B, C)]
    assert commands == [[], [], [Connect(("10.0.0.1",), False)]]


def test_shutdown_closes_the_connections_before_the_power_goes() -> None:
    network = SimulatedNetwork()
    network.perform(ShutDown(B))
    network.wait(1_000)
    assert network.world.hosts[B].is_powered_off
    assert [event.reason for event in network.events(A, LinkDown)] == ["EOF"]


def test_hosts_that_do_not_redial_after_a_partition_violate_i30() -> None:
    def never(self: Dialler, entry: object) -> None:
        entry.due_ms = 10**12

    assert play(PARTITION).partition_probes > 0
    with patch.object(Dialler, "_schedule_retry", never), patch.object(dial_rules, "_remembered", lambda _: ()):
        assert play(PARTITION).violation.startswith("I30: ")


def test_path_is_relayed_and_omits_a_host_that_cannot_write() -> None:
    network = SimulatedNetwork(THREE, walls=((A, C), (C, A)))
    paths = WorkingPaths(network.simulation)
    paths.look()
    assert (A, C) in paths.since_us
    network.perform(FillDisk(B))
    paths.look()
    assert not paths.since_us


def test_network_that_fails_after_it_has_converged_is_a_violation() -> None:
    network = SimulatedNetwork()
    network.settle()
    network.world.schedule(20_000_000, lambda: network.world.crash(network.world.hosts[B], power=True))
    with pytest.raises(Violation, match=r"^I8: .*b is down.*although the network had converged"):
        network.run._stay()


def test_request_may_wait_in_a_full_range_and_the_report_gives_the_reason() -> None:
    burst = AllocateAddresses(A, tuple(f"a{number}" for number in range(7)))
    report = play(Scenario("1", TWO, "10.32.0.0/29", "seed", 5_000, (Step(1_000, burst),)))
    assert (report.violation, report.requests) == ("", 6)
    assert "still waiting on a: take a6 from 1.0 s: no free address in 10.32.0.0/29" in str(report)


def test_report_times_convergence_from_the_last_repair() -> None:
    report = play(replace(PARTITION, until_ms=90_000, steps=(*PARTITION.steps, Step(50_000, Heal()))))
    assert report.converged_ms == 100
    assert 1_000 < report.recovery_ms < 20_000
    assert report.requests == len(ATTACHED)
    assert report.slowest.startswith("attach c")


def test_failed_expectation_of_reachability_shows_what_is_reached() -> None:
    apart = Expectation(9_000, (A,), "reaches", "c0 -> c2", never=True)
    scenario = replace(PARTITION, until_ms=10_000, expect=(apart, Expectation(10_000, (A,), "reaches", "... -> c2")))
    assert not play(scenario).violation
    violation = play(replace(scenario, expect=(replace(apart, never=False),))).violation
    assert violation.endswith("should show 'c0 -> c2' among its reaches, and shows 'c0 -> c1'")


def test_hosts_that_know_no_address_of_each_other_are_exempt() -> None:
    network = SimulatedNetwork((HostSpec("a"), HostSpec("b")))
    network.wait(40_000)
    paths = WorkingPaths(network.simulation)
    paths.look()
    assert not paths.since_us
