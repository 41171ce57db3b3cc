"""Live migration of a real cluster from a stand-in for Weave Net's add-on.

`tests/migration/test_kubernetes.py` takes the same steps with the real add-on. This file has a cluster of its own, and
its name makes it run before the shared one starts.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.docker.image_world import agent_image
from tests.kubernetes import stand_in
from tests.kubernetes.cluster_world import NODES
from tests.kubernetes.migrating_cluster import MigratingCluster, check_adopted_pods_are_managed, migrate_under_probes
from tests.kubernetes.programs import programs
from tests.support.download_cache import UnavailableError


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[MigratingCluster]:
    if os.geteuid() != 0:
        pytest.skip("nodes need root")
    try:
        binaries = programs()
    except UnavailableError as error:
        pytest.skip(f"Kubernetes is not available: {error}")
    image = agent_image()
    stand_in.make_image(image, tmp_path / "stand-in.tar")
    cluster = MigratingCluster(binaries, (image, tmp_path / "stand-in.tar"), {})
    try:
        cluster.install_old(stand_in.manifest(), has_password=True)
        stand_in.list_peers(cluster)
        yield cluster
    finally:
        cluster.end()


def test_pods_keep_their_connections_and_policies(cluster: MigratingCluster) -> None:
    pods = cluster.start_matrix(NODES)
    stand_in.enforce_policies(cluster, pods)
    # The stand-in's ring has a node that was deleted long ago.
    print(*migrate_under_probes(cluster, pods, dead="node4"), sep="\n")
    assert cluster.is_encrypted()
    check_adopted_pods_are_managed(cluster, pods)
