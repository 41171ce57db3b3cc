"""A cluster of the previous release, without a password, is updated and rolled back under traffic.

This file has a cluster of its own. Its tests run in file order.
"""

import json
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from core.version import VERSION
from tests.docker.image_world import agent_image
from tests.kernel.packets_each_ms import Pings
from tests.kubernetes.add_on import SYSTEM, NetworkedCluster
from tests.kubernetes.cluster_world import HEAD, NODES, PODS, address_of
from tests.kubernetes.pods import Pod, http_get, pod, ready_pods
from tests.kubernetes.releases import Programs
from tests.support.namespace_machine import eventually
from tests.support.released_builds import released_environment
from tests.support.releases import PREVIOUS, PREVIOUS_VERSION, released_archive

pytestmark = pytest.mark.nightly("needs a second Kubernetes cluster")
ONE, TWO, THREE = NODES
OLD = PREVIOUS_VERSION
PEERS_OF_WEAVE_NET = "kube-peers.weave.works/peers={}"
"""This annotation marks a cluster that has run without a password, so that its agents generate none."""


@pytest.fixture(scope="module")
def previous(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a checkout of the previous release, with its image."""
    directory = tmp_path_factory.mktemp("previous")
    subprocess.run(("tar", "-xC", directory), input=released_archive(PREVIOUS, "."), check=True)
    python = released_environment(PREVIOUS).programs / "python"
    subprocess.run((python, "packaging/image.py"), cwd=directory, check=True)
    return directory


@pytest.fixture(scope="module")
def cluster(binaries: Programs, previous: Path) -> Iterator[NetworkedCluster]:
    cluster = NetworkedCluster(binaries, (agent_image(), previous / f"build/weave-{OLD}.tar"), {})
    try:
        cluster.kubectl("create", "configmap", "weave-net", *SYSTEM)
        cluster.kubectl("annotate", "configmap", "weave-net", PEERS_OF_WEAVE_NET, *SYSTEM)
        manifest = (previous / "packaging/kubernetes/weavenet.yaml").read_text()
        cluster.kubectl("apply", "-f", "-", text=manifest.replace(f"value: {PODS}", f"value: {cluster.pods}"))
        eventually(cluster.are_agents_ready, "the agents are ready")
        cluster.wait_for_nodes()
        yield cluster
    finally:
        cluster.end()


@pytest.fixture(scope="module")
def pods(cluster: NetworkedCluster) -> dict[str, Pod]:
    cluster.apply(*(pod(f"on-{node}", node, set="fixed") for node in NODES))
    return {item.node: item for item in ready_pods(cluster, "set=fixed", len(NODES)).values()}


def status(cluster: NetworkedCluster, node: str, path: str = "") -> str:
    """Ask the agent directly, which works during a rollout and without the API server."""
    return cluster.nodes[node].run("busybox", "wget", "-qO-", f"http://127.0.0.1:6784/status{path}", is_sure=False)


def runs(cluster: NetworkedCluster, node: str, version: str) -> bool:
    return f"Version: {version} " in status(cluster, node)


def has_mesh(cluster: NetworkedCluster, node: str) -> bool:
    return status(cluster, node, "/connections").count("established") == len(NODES) - 1


def wait_for_mesh(cluster: NetworkedCluster, *versions: str) -> None:
    for node, version in zip(NODES, versions, strict=True):
        eventually(lambda: runs(cluster, node, version), f"{version} on {node}")  # noqa: B023
    for node in NODES:
        eventually(lambda: has_mesh(cluster, node), "a mesh")  # noqa: B023


def test_update_and_its_undoing_lose_nothing_although_a_node_was_off(
    cluster: NetworkedCluster, pods: dict[str, Pod]
) -> None:
    wait_for_mesh(cluster, OLD, OLD, OLD)
    pings = Pings(pods[ONE].namespace, pods[TWO].ip)
    pings.begin()
    try:
        cluster.nodes[THREE].stop("kubelet")
        cluster.head.run("ip", "link", "set", f"to-{THREE}", "nomaster")
        # The node that is off counts as unavailable, and would stall a rollout that allows only one such node.
        cluster.kubectl("apply", "-f", "-", text=cluster.manifest.replace("maxUnavailable: 10%", "maxUnavailable: 2"))
        for node in (ONE, TWO):
            eventually(lambda: runs(cluster, node, VERSION), f"the new agent on {node}")  # noqa: B023
        cluster.head.run("ip", "link", "set", f"to-{THREE}", "master", "switch")
        eventually(lambda: has_mesh(cluster, ONE), "the old agent returns")
        assert http_get(pods[THREE].namespace, pods[ONE].ip)[0] == pods[ONE].name
        cluster.start_kubelet(THREE)
        wait_for_mesh(cluster, VERSION, VERSION, VERSION)
        assert "data" not in json.loads(cluster.kubectl("get", "secret", "weavenet-generated", "-o", "json", *SYSTEM))

        cluster.wait_for_rollout()
        cluster.kubectl("rollout", "undo", "daemonset/weave-net", *SYSTEM)
        wait_for_mesh(cluster, OLD, OLD, OLD)
        cluster.wait_for_rollout()
        cluster.kubectl("rollout", "undo", "daemonset/weave-net", *SYSTEM)
        wait_for_mesh(cluster, VERSION, VERSION, VERSION)
    finally:
        pings.end()
    assert pings.lost == 0


def test_machine_on_the_nodes_network_does_not_join(cluster: NetworkedCluster) -> None:
    assert f"{HEAD} is not the address of a node" in cluster.refusal_of_outsider(address_of(ONE))


def test_node_reconnects_while_the_api_server_is_down(cluster: NetworkedCluster) -> None:
    cluster.head.stop("kube-apiserver")
    try:
        cluster.restart_agent(ONE)
        eventually(lambda: has_mesh(cluster, ONE), "a mesh")
    finally:
        cluster.start_api_server()
        cluster.wait_for_api_server()


def test_step_of_the_alarm_encrypts_the_cluster(cluster: NetworkedCluster, pods: dict[str, Pod]) -> None:
    cluster.wait_for_rollout()
    cluster.enable_password()
    assert http_get(pods[THREE].namespace, pods[ONE].ip)[0] == pods[ONE].name
