"""Live migration of a three-node cluster from the real Weave Net add-on, with weave-npc.

WEAVE_NET_DIR must contain the add-on's manifest as `weave-daemonset-k8s.yaml`, and its images, as `ctr images import`
reads them, as `kubernetes-images.tar`. Pauses depend on the machine's load, so they are written to
`build/test-results/migration-pauses.txt` and not asserted.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml

from tests.docker.image_world import agent_image
from tests.kubernetes.add_on import SYSTEM
from tests.kubernetes.cluster_world import NODES
from tests.kubernetes.migrating_cluster import MigratingCluster, check_adopted_pods_are_managed, migrate_under_probes
from tests.kubernetes.programs import programs
from tests.support.namespace_machine import eventually

DIRECTORY = Path(os.environ.get("WEAVE_NET_DIR", "/nonexistent"))
IMAGES, OLD_MANIFEST = DIRECTORY / "kubernetes-images.tar", DIRECTORY / "weave-daemonset-k8s.yaml"
PAUSES = Path(__file__).parents[2] / "build/test-results/migration-pauses.txt"
ONE, TWO, THREE = NODES

pytestmark = [
    pytest.mark.skipif(os.geteuid() != 0, reason="nodes need root"),
    pytest.mark.skipif(
        not (IMAGES.exists() and OLD_MANIFEST.exists()), reason="WEAVE_NET_DIR does not have Weave Net's add-on"
    ),
]


@contextlib.contextmanager
def old_cluster(proxy_mode: str, *, has_password: bool, absent: str = "") -> Iterator[MigratingCluster]:
    """Start a cluster with Weave Net. The node `absent` has not joined yet."""
    cluster = MigratingCluster(programs(), (agent_image(), IMAGES), {}, proxy_mode=proxy_mode)
    try:
        if absent:
            cluster.nodes[absent].stop("kubelet")
            cluster.kubectl("delete", "node", absent)
        cluster.install_old(yaml.safe_load(OLD_MANIFEST.read_text())["items"], has_password=has_password)
        yield cluster
    finally:
        cluster.end()


@pytest.mark.parametrize(("proxy_mode", "has_password"), [("iptables", True), ("iptables", False), ("nftables", True)])
def test_pods_keep_their_connections_and_policies(proxy_mode: str, has_password: bool) -> None:
    with old_cluster(proxy_mode, has_password=has_password) as cluster:
        pods = cluster.start_matrix(NODES)
        pauses = migrate_under_probes(cluster, pods)
        PAUSES.parent.mkdir(parents=True, exist_ok=True)
        with PAUSES.open("a") as file:
            file.writelines(f"Kubernetes, {proxy_mode}, password {has_password}: {line}\n" for line in pauses)
        assert cluster.is_encrypted() == has_password
        check_adopted_pods_are_managed(cluster, pods)


def test_unmigratable_node_stays_on_weave_net_and_the_migration_can_be_aborted() -> None:
    with old_cluster("iptables", has_password=False) as cluster:
        pods = cluster.start_matrix(NODES)
        routers = set(cluster.agents())
        with cluster.probes(pods) as probes:
            # As with a container runtime that keeps no CNI cache.
            cluster.nodes[ONE].run("mv", "/var/lib/cni/results", "/var/lib/cni/elsewhere")
            assert f"{ONE} remains on Weave Net: cannot tell which pod has" in cluster.migrate("move", ONE).stderr
            assert "cannot tell which pod has" in cluster.must_migrate("status")
            cluster.check_new_pod("after-refusal", ONE, pods)
            cluster.must_migrate("abort")
            assert set(cluster.agents()) == routers
            cluster.check_new_pod("after-abort", ONE, pods)
            cluster.nodes[ONE].run("sh", "-c", "mv /var/lib/cni/elsewhere/* /var/lib/cni/results/")
            cluster.must_migrate("move", "--all")
            cluster.must_migrate("finish")
            probes.check()
        cluster.check_only_weavenet_remains()


def test_migration_survives_node_join_agent_restart_and_node_deletion() -> None:
    with old_cluster("iptables", has_password=True, absent=THREE) as cluster:
        pods = cluster.start_matrix((ONE, TWO))
        with cluster.probes(pods) as probes:
            cluster.must_migrate("move", ONE)
            cluster.start_kubelet(THREE)
            cluster.check_new_pod("on-new-node", THREE, pods)
            cluster.kubectl("delete", "pod", "-l", "name=weave-net-gateway", *SYSTEM)
            probes.check()
            cluster.restart_agent(ONE)
            probes.check()
        cluster.nodes[TWO].die()
        cluster.kubectl("delete", "node", TWO)
        eventually(lambda: f"--dead {TWO}" in cluster.migrate("finish").stderr, "the gateway has lost the node")
        cluster.must_migrate("finish", "--dead", TWO)
        cluster.check_only_weavenet_remains()
        cluster.update()
        cluster.check_new_pod("afterwards", THREE, {name: pod for name, pod in pods.items() if pod.node == ONE})
        assert "not migrated" not in cluster.weave(THREE, "status", "ipam")
