"""Tests the summary of the network policies in force."""

from core.types import Instant
from tests.unit.core.policy.enforcing_host import CLOSED
from tests.unit.core.policy.policy_host import WEB_FROM_API, PolicyHost


def test_status_reports_how_many_hosts_enforce_the_current_policies():
    host = PolicyHost()
    host.attach_with_labels("c2", "app=web")
    host.apply_policies(WEB_FROM_API)

    def counts() -> tuple[int, int, int]:
        status = host.book.replica.describe(Instant(0, 0)).policy
        return status.enforcing, status.hosts, status.policies[0].containers

    assert counts() == (0, 1, 1)
    host.process(host.book.fire_timer("policy/report"))
    assert counts() == (1, 1, 1)
    host.apply_policies(CLOSED)
    assert counts()[0] == 0
