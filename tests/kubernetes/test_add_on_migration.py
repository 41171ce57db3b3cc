"""Live migration of a real cluster from a stand-in for Weave Net's add-on.

`tests/migration/test_kubernetes.py` takes the same steps with the real add-on. This file has a cluster of its own, and
its name makes it run before the shared one starts. Its tests run in file order, and only the last one migrates a node.
"""

import json
import re
from collections.abc import Iterator

import pytest

from tests.docker.image_world import agent_image
from tests.kubernetes import stand_in
from tests.kubernetes.add_on import MANIFEST, SYSTEM
from tests.kubernetes.cluster_world import NODES
from tests.kubernetes.migrating_cluster import (
    OBJECTS,
    MigratingCluster,
    check_adopted_pods_are_managed,
    check_deleting_the_old_manifest_wipes_no_node,
    migrate_under_probes,
)
from tests.kubernetes.releases import Programs
from tests.support.namespace_machine import eventually

pytestmark = pytest.mark.nightly("needs a second Kubernetes cluster")


@pytest.fixture(scope="module")
def cluster(binaries: Programs, tmp_path_factory: pytest.TempPathFactory) -> Iterator[MigratingCluster]:
    image, tmp_path = agent_image(), tmp_path_factory.mktemp("stand-in")
    stand_in.make_image(image, tmp_path / "stand-in.tar")
    cluster = MigratingCluster(binaries, (image, tmp_path / "stand-in.tar"), {})
    try:
        cluster.install_old(stand_in.manifest(), has_password=True)
        stand_in.list_peers(cluster)
        yield cluster
    finally:
        cluster.end()


def manifest_with_missing_image(cluster: MigratingCluster) -> str:
    """Return the option for a manifest whose image is in a registry on the node's loopback that does not exist."""
    file = cluster.directory / "missing-image.yaml"
    file.write_text(re.sub(r"image: .*", "image: localhost:5000/weave:1", MANIFEST.read_text()))
    return f"--manifest={file}"


def phases(cluster: MigratingCluster) -> set[str]:
    return {node["metadata"]["labels"].get("weavenet/migration", "") for node in cluster.get("nodes")}


def test_dry_run_prints_the_plan_and_changes_nothing(cluster: MigratingCluster) -> None:
    def objects() -> dict[str, object]:
        items = cluster.get(f"{OBJECTS},secrets", *SYSTEM)
        return {item["metadata"]["uid"]: item["metadata"].get("generation") for item in items}

    before = objects()
    result = cluster.migrate("move", "--all", "--dry-run")
    assert result.returncode == 0, result.stderr
    assert "kops manages Weave Net's DaemonSet" in result.stderr
    assert "Would carry over WEAVE_MTU=1360\n" in result.stdout
    assert "Would migrate node1, node2, node3." in result.stdout
    assert (objects(), phases(cluster)) == (before, {""})


def test_migration_is_aborted_after_a_failed_image_pull_and_a_restored_old_manifest(cluster: MigratingCluster) -> None:
    routers = set(cluster.agents())
    refusal = cluster.migrate("move", NODES[0], manifest_with_missing_image(cluster)).stderr
    assert re.search("ErrImagePull|ImagePullBackOff", refusal), refusal
    assert phases(cluster) == {"pending"}
    # As version 0.7.0 of the script left it.
    cluster.kubectl("label", "node", NODES[0], "weavenet/migration=requested", "--overwrite")
    cluster.kubectl("replace", "--force", "-f", "-", text=json.dumps(json.loads(cluster.old_manifest)["items"][-1]))
    for command in ("status", "finish"):
        assert "runs Weave Net again" in cluster.migrate(command).stderr
    with cluster.changing_nodes():
        cluster.must_migrate("abort")
    eventually(lambda: set(cluster.agents()) == routers, "only the original routers run")
    assert phases(cluster) == {""}
    assert [item["metadata"]["name"] for item in cluster.get("secrets", *SYSTEM)] == ["old-password"]


def test_pods_keep_their_connections_and_policies(cluster: MigratingCluster) -> None:
    pods = cluster.start_matrix(NODES)
    stand_in.enforce_policies(cluster, pods)
    # A wrong manifest can be corrected, and later commands use the corrected one.
    assert cluster.migrate("move", NODES[0], manifest_with_missing_image(cluster)).returncode == 1
    assert "Installing" in cluster.migrate("move", NODES[0], f"--manifest={MANIFEST}", "--timeout=0").stdout
    # The stand-in's ring has a node that was deleted long ago.
    print(*migrate_under_probes(cluster, pods, dead="node4"), sep="\n")
    assert cluster.is_encrypted()
    check_deleting_the_old_manifest_wipes_no_node(cluster, pods)
    check_settings_are_carried_over(cluster)
    check_adopted_pods_are_managed(cluster, pods)


def check_settings_are_carried_over(cluster: MigratingCluster) -> None:
    (daemon_set,) = cluster.get("daemonsets", *SYSTEM)
    template = daemon_set["spec"]["template"]
    (container,) = template["spec"]["containers"]
    assert template["metadata"]["annotations"] == {"prometheus.io/scrape": "true", "prometheus.io/port": "6782"}
    assert template["spec"]["imagePullSecrets"] == [{"name": "registry"}]
    assert [(port["name"], port["containerPort"]) for port in container["ports"]] == [("metrics", 6782)]
    # The manual's steps for changing the password write these two keys.
    sources = (variable.get("valueFrom", {}).get("secretKeyRef") for variable in container["env"])
    keys = {(source["name"], source["key"]) for source in sources if source}
    assert keys == {("weave-passwd", "weave-passwd"), ("weave-passwd", "weave-old-passwd")}
