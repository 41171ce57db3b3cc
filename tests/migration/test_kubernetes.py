"""Live migration of a three-node cluster from the real Weave Net add-on, with weave-npc.

WEAVE_NET_DIR must contain the add-on's manifest as `weave-daemonset-k8s.yaml`, and its images, as `ctr images import`
reads them, as `kubernetes-images.tar`. Pauses depend on the machine's load, so they are written to
`build/test-results/migration-pauses.txt` and not asserted.
"""

import contextlib
import os
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml

from tests.docker.image_world import agent_image
from tests.kubernetes.add_on import SYSTEM
from tests.kubernetes.cluster_world import NODES
from tests.kubernetes.migrating_cluster import (
    MigratingCluster,
    check_adopted_pods_are_managed,
    check_deleting_the_old_manifest_wipes_no_node,
    check_pods_have_their_network,
    migrate_under_probes,
)
from tests.kubernetes.programs import programs
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.namespace_machine import eventually

DIRECTORY = Path(os.environ.get("WEAVE_NET_DIR", "/nonexistent"))
IMAGES, OLD_MANIFEST = DIRECTORY / "kubernetes-images.tar", DIRECTORY / "weave-daemonset-k8s.yaml"
PAUSES = Path(__file__).parents[2] / "build/test-results/migration-pauses.txt"
ONE, TWO, THREE = NODES

pytestmark = [
    NEEDS_PRIVILEGES,
    pytest.mark.skipif(
        not (IMAGES.exists() and OLD_MANIFEST.exists()), reason="WEAVE_NET_DIR does not have Weave Net's add-on"
    ),
]


@contextlib.contextmanager
def old_cluster(
    proxy_mode: str, *, has_password: bool, absent: str = "", **variables: str
) -> Iterator[MigratingCluster]:
    """Start a cluster with Weave Net. The node `absent` has not joined yet."""
    cluster = MigratingCluster(programs(), (agent_image(), IMAGES), {}, proxy_mode=proxy_mode)
    try:
        if absent:
            cluster.nodes[absent].stop("kubelet")
            cluster.kubectl("delete", "node", absent)
        cluster.install_old(yaml.safe_load(OLD_MANIFEST.read_text())["items"], has_password=has_password, **variables)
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
        assert cluster.kubectl("diff", "-f", str(cluster.written_manifest)) == ""
        check_deleting_the_old_manifest_wipes_no_node(cluster, pods)
        check_adopted_pods_are_managed(cluster, pods)
        if not has_password:
            cluster.enable_password()


def test_applying_either_manifest_over_the_other_is_noticed_and_undone() -> None:
    # On a kernel without Open vSwitch, Weave Net's router cannot restart unless its fast datapath is disabled.
    with old_cluster("iptables", has_password=False, WEAVE_NO_FASTDP="1") as cluster:
        pods = cluster.start_matrix(NODES)
        before = {name: node_state(cluster, name) for name in NODES}
        cluster.kubectl("apply", "-f", "-", text=cluster.manifest)
        undo = "kubectl -n kube-system rollout undo daemonset/weave-net"
        logs = ("logs", "-l", "name=weave-net", "-c", "weave", *SYSTEM)
        eventually(lambda: undo in cluster.kubectl(*logs, is_sure=False), "an agent advises the rollback")
        assert {name: node_state(cluster, name) for name in NODES} == before
        assert sum(len(pod["spec"]["containers"]) == 1 for pod in cluster.agents().values()) == 1
        assert undo in cluster.migrate("move", ONE).stderr
        cluster.kubectl(*undo.split()[1:])
        cluster.wait_for_rollout()
        check_pods_have_their_network(cluster, pods, "after-undo")

        cluster.must_migrate("move", ONE)
        apply_old_manifest(cluster)
        assert "runs Weave Net again" in cluster.migrate("status").stderr
        assert "Installing" in cluster.must_migrate("move", ONE)
        check_pods_have_their_network(cluster, pods, "after-repair")
        cluster.must_migrate("move", "--all")
        cluster.must_migrate("finish")
        cluster.check_only_weavenet_remains()

        apply_old_manifest(cluster)
        assert "kubectl apply -f weavenet-cluster.yaml" in cluster.migrate("move", "--all").stderr
        cluster.kubectl("apply", "-f", str(cluster.written_manifest))
        cluster.wait_for_rollout()
        check_pods_have_their_network(cluster, pods, "after-second-repair")
        cluster.check_only_weavenet_remains()


def node_state(cluster: MigratingCluster, node: str) -> list[str]:
    """Return a node's interfaces, addresses, nftables tables, CNI files and the names of its persistent files."""
    script = "ip -br address; nft list tables; ls -l /opt/cni/bin; cat /etc/cni/net.d/*; ls -A /var/lib/weave"
    return cluster.nodes[node].run("sh", "-c", script).splitlines()


def apply_old_manifest(cluster: MigratingCluster) -> None:
    """Apply Weave Net's manifest as an add-on manager would, and wait until its router has run on the first node."""

    def has_run() -> bool:
        on_node = (pod for pod in cluster.agents().values() if pod["spec"].get("nodeName") == ONE)
        statuses = (pod["status"].get("containerStatuses", ()) for pod in on_node)
        return any(
            len(items) == 2 and (all(item["ready"] for item in items) or any(item["restartCount"] for item in items))
            for items in statuses
        )

    cluster.kubectl("apply", "-f", "-", text=cluster.old_manifest)
    # The rolling update may stop before it reaches that node.
    cluster.kubectl("delete", "pods", "-l", "name=weave-net", f"--field-selector=spec.nodeName={ONE}", *SYSTEM)
    eventually(has_run, "Weave Net's router has run on a migrated node")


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
