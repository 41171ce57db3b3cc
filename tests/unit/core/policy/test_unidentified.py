"""Tests that an endpoint of the Docker plugin is denied everything until its container is known."""

import pytest

from core.events import PolicyExplain, PolicyRemove, PolicySet, TimerFired
from core.kernel.policy_objects import CLOSED_SET, NO_SET, EgressFirewall, PolicyPort
from core.policy.unidentified import OVERDUE_MS, TIMER
from tests.unit.core.containers.docker_host import DockerHost
from tests.unit.core.policy.policy_host import WEB_FROM_API

HOLDER, ADDRESS = "endpoint-" + "e" * 64, "10.32.0.7"
CLOSED, OPEN = (CLOSED_SET, CLOSED_SET, True, True), (NO_SET, NO_SET, False, False)


def host_with_policy(*, identifies_endpoints: bool = True) -> DockerHost:
    host = DockerHost(identifies_endpoints=identifies_endpoints)
    host.command(PolicySet((WEB_FROM_API,), "anna"))
    return host


def port(host: DockerHost) -> tuple[int, int, bool, bool] | None:
    host.settle()
    ports = (it for it in host.kernel.observe() if isinstance(it, PolicyPort) and it.container == HOLDER)
    return next(((it.into, it.out_of, *it.coverage) for it in ports), None)


def alarms_after(host: DockerHost, wait_ms: int) -> list[str]:
    host.book.now_ms += wait_ms
    host.happens(TimerFired(TIMER))
    return [problem.kind for problem in host.replica.policy.problems()]


def test_endpoint_is_closed_and_then_reported_until_docker_describes_its_container() -> None:
    host = host_with_policy()
    endpoint = host.plug(HOLDER, f"{ADDRESS}/24")
    assert port(host) == CLOSED
    assert not any(isinstance(it, EgressFirewall) for it in host.kernel.observe()), "it would slow down every start"
    assert host.command(PolicyExplain(ADDRESS, "198.51.100.1", "80")).startswith("denied")
    assert alarms_after(host, 0) == []
    assert alarms_after(host, OVERDUE_MS) == ["container-unidentified"]

    host.describe("db", endpoints=(endpoint,), namespace="default")
    assert (port(host), host.replica.policy.problems()) == (OPEN, ())


def test_endpoint_opens_with_the_removal_of_the_last_policy() -> None:
    host = host_with_policy()
    host.plug(HOLDER, f"{ADDRESS}/24")
    host.command(PolicyRemove(("web-from-api",), "anna"))
    assert (port(host), alarms_after(host, OVERDUE_MS)) == (None, [])


@pytest.mark.parametrize("identifies_endpoints", [False, True])
def test_only_an_agent_that_follows_docker_waits_for_labels(identifies_endpoints: bool) -> None:
    host = host_with_policy(identifies_endpoints=identifies_endpoints)
    host.plug(HOLDER, f"{ADDRESS}/24")
    assert port(host) == (CLOSED if identifies_endpoints else OPEN)
