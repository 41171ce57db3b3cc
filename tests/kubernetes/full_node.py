"""Slow Kubernetes tests, run by `make test-full-node`: a node full of pods, and long agent outages.

The tests share one cluster and run in file order.
"""

import re
import time
from collections.abc import Iterator
from typing import Any

import pytest

from tests.kernel.packets_each_ms import Pings
from tests.kubernetes.add_on import SYSTEM, NetworkedCluster
from tests.kubernetes.cluster_world import NODES
from tests.kubernetes.images import BOX
from tests.kubernetes.pods import Pod, http_get, pod, ready_pods
from tests.support.namespace_machine import eventually

ONE, TWO, _ = NODES
PODS_MAX, BATCH = 110, 10
"""kubelet's default pod limit, and the number of pods that are started or replaced together."""
OUTAGE_S = 25.0
"""Longer than the CNI plugin's wait for the agent plus the time that kubelet needs to notice."""


@pytest.fixture(scope="module")
def endpoints(network: NetworkedCluster) -> dict[str, Pod]:
    """Pod a on the first node, b on the second."""
    network.apply(pod("a", ONE, set="ends"), pod("b", TWO, set="ends"))
    return ready_pods(network, "set=ends", 2)


@pytest.fixture
def no_loss(endpoints: dict[str, Pod]) -> Iterator[None]:
    """Ping between pods on two nodes throughout a test, and require that no ping is lost."""
    http_get(endpoints["a"].namespace, endpoints["b"].ip)
    pings = Pings(endpoints["a"].namespace, endpoints["b"].ip)
    pings.begin()
    yield
    pings.end()
    assert pings.lost == 0


def quiet_pods(numbers: range) -> Iterator[dict[str, Any]]:
    """Describe pods on the first node, without probes."""
    for number in numbers:
        pod_manifest = pod(f"p{number}", ONE, set="many")
        pod_manifest["spec"]["containers"] = [{"name": "web", "image": BOX}]
        yield pod_manifest


@pytest.mark.usefixtures("no_loss")
def test_pods_keep_their_network_when_the_manifest_is_replaced_by_force(network: NetworkedCluster) -> None:
    network.wait_for_watches()
    with network.new_agents():
        network.kubectl("replace", "--force", "-f", "-", text=network.manifest)


@pytest.mark.usefixtures("no_loss")
def test_a_node_stays_ready_and_connected_without_the_daemon_set(network: NetworkedCluster) -> None:
    # With Debian's portmap, the runtime would use a version of CNI that has no STATUS.
    network.nodes[ONE].run("rm", "/opt/cni/bin/portmap")
    eventually(lambda: not network.has_portmap(ONE), "a configuration without portmap")
    network.wait_for_watches()
    network.kubectl("delete", "daemonset", "weave-net", *SYSTEM)
    eventually(lambda: not network.agents(), "the agents have exited")
    deadline_s = time.monotonic() + OUTAGE_S
    while time.monotonic() < deadline_s:
        assert network.is_ready(ONE)
        time.sleep(1)
    network.install()


@pytest.mark.usefixtures("no_loss")
def test_enabling_a_password_on_three_nodes_loses_no_packets(network: NetworkedCluster) -> None:
    network.enable_password()


def test_removing_the_old_password_completes_the_password_change(
    network: NetworkedCluster, endpoints: dict[str, Pod]
) -> None:
    eventually(lambda: "all neighbours use the new password" in network.weave(ONE, "status"), "the alarm")
    network.kubectl("patch", "secret", "weave-passwd", *SYSTEM, "-p", '{"data": {"weave-old-passwd": null}}')
    # On a kernel without ESP, encryption runs in the agent's pod, so traffic pauses while that pod restarts.
    network.update(at_once=1)
    eventually(network.is_encrypted, "all connections are encrypted")
    assert "password is being changed" not in network.weave(ONE, "status")
    assert http_get(endpoints["a"].namespace, endpoints["b"].ip)[0] == "b"


def test_service_cidr_that_overlaps_the_pod_range_raises_an_alarm(network: NetworkedCluster) -> None:
    if "ServiceCIDR" not in network.kubectl("api-resources"):
        pytest.skip(f"Kubernetes {network.release} has one range of services")
    head = {"apiVersion": "networking.k8s.io/v1", "kind": "ServiceCIDR"}
    network.apply({**head, "metadata": {"name": "more"}, "spec": {"cidrs": ["10.43.0.0/16"]}})
    network.restart_agent(TWO)
    eventually(lambda: "overlaps that of services (10.43.0.0/16)" in network.weave(TWO, "status"), "the alarm")


def test_full_node_stays_consistent_when_the_agent_restarts_during_pod_churn(
    network: NetworkedCluster, endpoints: dict[str, Pod]
) -> None:
    for first in range(0, PODS_MAX, BATCH):
        network.apply(*quiet_pods(range(first, first + BATCH)))
        ready_pods(network, "set=many", first + BATCH)
    for first in (0, BATCH):
        network.kubectl("delete", "pod", "--wait=false", *(f"p{number}" for number in range(first, first + BATCH)))
        network.apply(*quiet_pods(range(PODS_MAX + first, PODS_MAX + first + BATCH)))
        network.restart_agent(ONE)
        pods = ready_pods(network, "set=many", PODS_MAX)
    assert [http_get(endpoints["b"].namespace, target.ip)[0] for target in pods.values()] == list(pods)
    # Pod a and the node itself have a line, too.
    eventually(lambda: len(network.weave(ONE, "ps").splitlines()) == PODS_MAX + 2, "the old interfaces are removed")
    assert not re.findall(r".*[0-9a-f]{64}.*", network.log(ONE))
