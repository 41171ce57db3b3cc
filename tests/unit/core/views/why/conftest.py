"""The fixtures that the tests in this directory share."""

import pytest

from tests.laws.ipam_cluster import Cluster
from tests.unit.core.views.why.explanations import MINUTE_MS, link_all


@pytest.fixture
def cluster() -> Cluster:
    new_cluster = Cluster(3)
    new_cluster.wall_ms = MINUTE_MS
    link_all(*new_cluster.hosts)
    new_cluster.settle()
    return new_cluster
