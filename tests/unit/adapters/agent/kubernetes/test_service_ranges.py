"""Tests the detection of the Kubernetes service CIDR, whose addresses must not be allocated to pods."""

import pytest

from adapters.agent.kubernetes.api_client import ApiClient
from adapters.agent.kubernetes.api_credentials import ApiAccess
from adapters.agent.kubernetes.service_ranges import ServiceRanges
from tests.support.problems import problem_text


@pytest.mark.parametrize(
    ("first", "is_alarm"),
    [("10.43.0.1", True), ("fd00::1", True), ("10.96.0.1", False), ("api.example", False), ("", False)],
)
def test_api_service_ip_inside_the_pod_range_raises_an_alarm(first: str, is_alarm: bool) -> None:
    client = ApiClient(ApiAccess("http://127.0.0.1"))
    ranges = ServiceRanges(client, ("10.32.0.0/12", "fd00::/64"), {"KUBERNETES_SERVICE_HOST": first})
    assert bool(problem_text(ranges)) == is_alarm
