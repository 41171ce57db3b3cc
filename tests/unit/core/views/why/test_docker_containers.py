"""Tests how `weave why` explains whether a Docker container is listed for reverse proxies."""

import pytest

from core.views.container_findings import unshared_labels
from tests.unit.core.containers.docker_host import ListingHost


@pytest.mark.parametrize(
    ("labels", "why", "is_finding"),
    [
        (None, "its host shares no labels", False),
        ((), "none of its labels begins with a prefix", False),
        ((("a", "b"), ("c", "d" * 20_000)), "its shared labels exceed 16 KiB", True),
    ],
)
def test_why_explains_a_container_that_is_not_listed(labels: object, why: str, is_finding: bool) -> None:
    host = ListingHost()
    host.describe("a", labels=labels, project="shop")
    host.attach("a")
    assert list(host.listed.values()) == [{}]
    assert f"not listed for reverse proxies: {why}" in host.why("a")
    assert [why in finding.result for finding in unshared_labels(host.replica.facts)] == [True] * is_finding
