"""Tests what scenarios can expect of `weave status`, and that the final checks demand only what the manual promises."""

import pytest

from core.health.diagnostic import warning
from core.health.problems import Problem
from core.views import problem_list
from sim import Expectation, HostSpec, Scenario, Step, play
from sim.actions import Attach, Heal, Retire, SetContainerState, Split

HOSTS = (HostSpec("vps"), HostSpec("ann", ("vps",)), HostSpec("bob", ("vps",)))


def test_scenario_can_expect_the_problems_that_the_status_reports() -> None:
    steps = (Step(5_000, Split(("bob",))), Step(70_000, Heal()))
    expect = (
        Expectation(65_000, ("vps", "ann"), "problems", "bob is unreachable..."),
        Expectation(65_000, ("vps",), "problems", "ann is unreachable...", never=True),
        Expectation(71_000, ("vps", "ann", "bob"), "problems", "... is unreachable...", never=True),
    )
    assert not play(Scenario("1", HOSTS, "10.32.0.0/24", "seed", 71_000, steps, expect=expect)).violation


def test_hosts_behind_two_nats_need_no_direct_connection() -> None:
    hosts = (HOSTS[0], HostSpec("ann", ("vps",), behind_nat=True), HostSpec("bob", ("vps",), behind_nat=True))
    assert not play(Scenario("1", hosts, "10.32.0.0/24", "seed", 1_000)).violation


def test_host_that_has_left_is_no_problem() -> None:
    expect = (Expectation(20_000, ("vps", "ann"), "problems", "bob is unreachable...", never=True),)
    steps = (Step(15_000, Retire("bob")),)
    assert not play(Scenario("1", HOSTS, "10.32.0.0/24", "seed", 20_000, steps, expect=expect)).violation


def test_containers_in_a_subnet_reach_only_each_other() -> None:
    subnet = "net:10.32.2.0/24"
    steps = (Attach("vps", "web", subnet), Attach("ann", "db", subnet), Attach("ann", "other", "net:10.32.3.0/24"))
    expect = (
        Expectation(5_000, ("ann",), "interfaces", "db 10.32.2.../24 up"),
        Expectation(5_000, ("vps",), "reaches", "web -> db"),
        Expectation(5_000, ("vps",), "reaches", "web -> other", never=True),
    )
    timed = tuple(Step(2_000, action) for action in steps)
    assert not play(Scenario("1", HOSTS[:2], "10.32.0.0/22", "seed", 5_000, timed, expect=expect)).violation


def test_warning_that_no_step_can_cause_is_a_violation(monkeypatch: pytest.MonkeyPatch) -> None:
    false_warning = warning(Problem.CONTAINER_MTU, "MTU", "the MTU is 0 in web")
    monkeypatch.setattr(problem_list, "mtu_problems", lambda *_: [false_warning])
    report = play(Scenario("1", HOSTS[:1], "10.32.0.0/24", "seed", 1_000))
    assert report.violation.startswith("I51: vps reports the problem container-mtu")


def test_warning_that_a_step_has_caused_may_remain() -> None:
    steps = (Step(2_000, Attach("vps", "web")), Step(3_000, SetContainerState("vps", "web", "unhealthy")))
    expect = (Expectation(5_000, ("vps",), "problems", "web on vps is unhealthy..."),)
    assert not play(Scenario("1", HOSTS[:1], "10.32.0.0/24", "seed", 5_000, steps, expect=expect)).violation
