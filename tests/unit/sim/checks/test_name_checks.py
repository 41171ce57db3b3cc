"""Tests that the simulator's DNS invariant (I6) detects extra, missing and wrongly ordered records."""

from __future__ import annotations

import pytest

from core.dns.reachability_hold import HOLD_DOWN_MS
from core.replica import Replica
from sim.actions import AddName, Attach, Pause, RemoveName, RestartNames, Split
from sim.checks.dns import SLACK_MS
from sim.expected.state import Violation
from sim.world.host import Host
from tests.unit.sim.watched import TWO, A, B, Watched


def named() -> tuple[Watched, Host]:
    """Return a network of two hosts with one container each, and its first host."""
    watched = Watched(TWO)
    watched.perform(Attach(A, "c1"), Attach(B, "c2"))
    watched.wait(3_000)
    return watched, watched.world.hosts[A]


def snapshot(watched: Watched) -> None:
    watched.run.checks._names.snapshot()


def replica(host: Host) -> Replica:
    assert isinstance(host.replica, Replica)
    return host.replica


def test_dns_name_actions_apply_only_once_and_only_to_attached_containers() -> None:
    watched, host = named()
    add, remove = AddName(A, "c1", "N1", has_port=True, has_text=True), RemoveName(A, "N1")
    assert watched.perform(remove, AddName(A, "c2", "N2"), add, add) == [False, False, True, False]
    watched.wait(1_000)
    assert sorted(key for key in host.served if "n1" in key) == ["_http._tcp.n1.weave.local.", "n1.weave.local."]
    assert watched.run.checks.unfinished() == []
    assert watched.perform(remove, remove) == [True, False]
    watched.wait(1_000)
    assert [key for key in host.served if "n1" in key] == []
    assert watched.run.checks.unfinished() == []


def test_removed_dns_name_that_reappears_blocks_convergence() -> None:
    watched, host = named()
    watched.perform(AddName(A, "c1", "N1"))
    watched.wait(1_000)
    kept = host.served["n1.weave.local."]
    watched.perform(RemoveName(A, "N1"))
    watched.wait(1_000)
    host.served[kept.key] = kept
    (problem,) = watched.run.checks.unfinished()
    assert problem.endswith("resolves n1.weave.local. to 10.32.0.1, which no reachable host publishes")


def test_restarted_dns_server_serves_nothing_and_then_all_records_again() -> None:
    watched, host = named()
    served = dict(host.served)
    watched.perform(RestartNames(A, 500))
    watched.wait(100)
    assert (host.is_serving, host.served) == (False, {})
    snapshot(watched)
    watched.wait(1_000)
    assert host.served == served != {}


def test_serving_names_of_unreachable_hosts_after_the_hold_down_violates_i6() -> None:
    watched, host = named()
    replica(host).zone.timer = lambda name: None  # type: ignore[method-assign]  # never withholds names
    watched.perform(Split((A,)))
    frames = replica(host).zone.reached
    while replica(host).zone.reached == frames:
        watched.wait(100)
    watched.wait(HOLD_DOWN_MS)
    snapshot(watched)
    with pytest.raises(Violation, match=r"I6: a resolves .* to .*, which is not reachable"):
        watched.wait(20 * SLACK_MS)


def test_paused_agent_need_not_withhold_names_until_it_resumes() -> None:
    watched, host = named()
    watched.perform(Split((A,)))
    frames = replica(host).zone.reached
    while replica(host).zone.reached == frames:
        watched.wait(100)
    watched.perform(Pause(A, 60_000))
    watched.wait(30_000)
    assert "c2.weave.local." in host.served
    snapshot(watched)
    watched.wait(32_000)
    assert "c2.weave.local." not in host.served


def test_remote_addresses_listed_before_local_ones_are_a_violation() -> None:
    watched, host = named()
    snapshot(watched)
    together = host.served["all.weave.local."]
    assert len(together.hosts) == 2
    object.__setattr__(together, "hosts", tuple(reversed(together.hosts)))
    with pytest.raises(Violation, match="with remote addresses before local ones"):
        snapshot(watched)
