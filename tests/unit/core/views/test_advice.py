"""Tests the troubleshooting advice for failed connections and transports."""

import pytest

from core.health.problems import Problem
from core.mesh.status import ConnectionStatus
from core.views.problem_list import list_notices, list_problems
from tests.unit.core.views.statuses import failed, link, status_with

MISLEADING = "connection refused, i/o timeout, password, no route to host"


@pytest.mark.parametrize(
    ("connection", "expected", "unexpected"),
    [
        (link("sleeve", MISLEADING, Problem.ESP_BLOCKED), "IP protocol 50", "UDP"),
        (link("sleeve", MISLEADING, Problem.PATH_MTU), "--mtu", "UDP"),
        (link("sleeve", MISLEADING, Problem.BEHIND_NAT), "NAT", "UDP"),
        (link("sleeve", MISLEADING, Problem.VXLAN_BLOCKED), "UDP 6784", "6783"),
        (link("sleeve", MISLEADING, Problem.ESP_UNSUPPORTED), "still encrypted", "UDP"),
        (link("stream", MISLEADING, Problem.TRANSPORT_DISABLED, Problem.SLEEVE_BLOCKED), "UDP 6783", "6784"),
        (link("", MISLEADING, Problem.ESP_BLOCKED, Problem.SLEEVE_BLOCKED, Problem.NOT_PROBED), "UDP 6783", "wait"),
        (failed(MISLEADING, Problem.CONNECTION_STALLED), "ping -M do -s SIZE 10.0.0.5", "UDP"),
        (failed(MISLEADING, Problem.THROTTLED), "wait", "password"),
        (failed(MISLEADING, Problem.LOOKUP_FAILED), "DNS", "UDP"),
        (failed(MISLEADING, Problem.CONNECT_TIMEOUT, 7000), "TCP 7000, UDP 7000 and UDP 7001", "6783"),
        (failed(MISLEADING, Problem.UNKNOWN), "weave status connections", "UDP"),
    ],
)
def test_advice_follows_the_code_and_not_the_message(
    connection: ConnectionStatus, expected: str, unexpected: str
) -> None:
    status = status_with(connection)
    (problem,) = (*list_problems(status), *list_notices(status))
    assert problem.code in (connection.code, *connection.path_codes)
    assert expected in problem.advice
    assert unexpected not in problem.advice
