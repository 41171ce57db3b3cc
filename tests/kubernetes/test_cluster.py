"""Tests weavenet as the network of a real Kubernetes cluster, from `kubectl apply` to `kubectl delete`.

The tests share one cluster and run in file order: one of them kills a node, and the last one uninstalls weavenet.
"""

from __future__ import annotations

import json
import os
from ipaddress import ip_address, ip_network
from typing import Any

import pytest

from tests.kernel.packets_each_ms import Pings
from tests.kubernetes.add_on import SYSTEM, NetworkedCluster
from tests.kubernetes.cluster_world import DEBIAN_PLUGINS, NODES, PODS, address6_of, address_of
from tests.kubernetes.images import PORT
from tests.kubernetes.pods import Pod, Questions, ask, datagram_socket, is_open, pod, pod_spec, ready_pods, service
from tests.support.namespace_machine import eventually

ONE, TWO, THREE = NODES
MANY_LABELS = {f"zone.example.com/label-{number:04}": "x" for number in range(1_000)}
"""More labels than fit into one fact."""


@pytest.fixture(scope="module")
def pods(network: NetworkedCluster) -> dict[str, Pod]:
    """Pods a and b on the first node, c on the second."""
    services = (service(name, {"pod": name}, type="NodePort") for name in ("a", "b", "c"))
    placed = {"a": ONE, "b": ONE, "c": TWO}
    network.apply(
        *(pod(name, node, set="fixed", **(MANY_LABELS if name == "b" else {})) for name, node in placed.items()),
        *services,
    )
    return ready_pods(network, "set=fixed", len(placed))


def test_applying_the_manifest_makes_every_node_ready(network: NetworkedCluster) -> None:
    for node in network.get("nodes"):
        conditions = {each["type"]: each for each in node["status"]["conditions"]}
        assert conditions["Ready"]["status"] == "True"
        assert conditions["NetworkUnavailable"]["status"] == "False"
    assert network.kubectl("diff", "-f", "-", text=network.manifest) == "", "the server has changed the manifest"


def test_network_unavailable_condition_set_by_a_cloud_is_cleared_again(network: NetworkedCluster) -> None:
    (node,) = network.get("nodes", f"--field-selector=metadata.name={THREE}")
    (condition,) = (each for each in node["status"]["conditions"] if each["type"] == "NetworkUnavailable")
    condition.update(status="True", reason="NoRouteCreated")
    del node["metadata"]["resourceVersion"]
    network.kubectl("replace", "--raw", f"/api/v1/nodes/{THREE}/status", "-f", "-", text=json.dumps(node))
    eventually(network.is_network_marked, "all nodes say that they have a network")


def test_agent_has_a_read_only_root_and_shares_the_nodes_xtables_lock(network: NetworkedCluster) -> None:
    assert os.statvfs(network.in_agent(ONE, "/")).f_flag & os.ST_RDONLY
    assert network.in_agent(ONE, "/run/xtables.lock").samefile(network.nodes[ONE].folder / "run/xtables.lock")


def test_node_without_overlay_pods_reaches_cluster_ips_and_serves_node_ports(
    network: NetworkedCluster, pods: dict[str, Pod]
) -> None:
    # An API server on such a node connects to webhooks, and load balancers send traffic to any node.
    assert ask(network.nodes[THREE].network, network.address_of_service("a"), 80)[0] == "a"
    assert ask(network.outside, address_of(THREE), network.node_port("a"))[0] == "a"


def test_pod_from_a_previous_cni_plugin_joins_the_overlay_when_recreated(network: NetworkedCluster) -> None:
    (before,) = ready_pods(network, "pod=before", 1).values()
    assert before.ip.startswith("10.244."), "who runs already stays where it is"
    network.kubectl("delete", "pod", "before")
    network.apply(pod("before", THREE))
    (after,) = ready_pods(network, "pod=before", 1).values()
    assert ip_address(after.ip) in ip_network(PODS)


def test_pods_of_a_deployment_reach_each_other_on_all_nodes(network: NetworkedCluster) -> None:
    spread = {"maxSkew": 1, "topologyKey": "kubernetes.io/hostname", "whenUnsatisfiable": "DoNotSchedule"}
    labels = {"app": "web"}
    spec = {**pod_spec(), "topologySpreadConstraints": [{**spread, "labelSelector": {"matchLabels": labels}}]}
    template = {"metadata": {"labels": labels}, "spec": spec}
    network.apply(
        {
            "apiVersion": "apps/v1",
            "kind": "Deployment",
            "metadata": {"name": "web"},
            "spec": {"replicas": 4, "selector": {"matchLabels": labels}, "template": template},
        }
    )
    found = ready_pods(network, "app=web", 4)
    assert {each.node for each in found.values()} == set(NODES)
    for one in found.values():
        assert {ask(one.namespace, other.ip) for other in found.values()} == {(name, one.ip) for name in found}


def test_host_ports_work_only_with_portmap_in_debians_plugin_directory(network: NetworkedCluster) -> None:
    def start(name: str, port: int) -> None:
        described = pod(name, TWO)
        described["spec"]["containers"][0]["ports"][0]["hostPort"] = port
        network.apply(described)
        ready_pods(network, f"pod={name}", 1)

    assert network.has_portmap(TWO)
    # Debian's containerd does not search /opt/cni/bin.
    network.nodes[TWO].run("mv", f"{DEBIAN_PLUGINS}/portmap", "/opt/cni/bin/")
    eventually(lambda: not network.has_portmap(TWO), "a configuration without portmap")
    start("without-port", 8001)
    alarm = f"hostPort of default/without-port does nothing: install the plugin portmap in {DEBIAN_PLUGINS}"
    eventually(lambda: alarm in network.weave(TWO, "doctor"), "the alarm")
    network.nodes[TWO].run("mv", "/opt/cni/bin/portmap", DEBIAN_PLUGINS)
    eventually(lambda: network.has_portmap(TWO), "a configuration with portmap")
    start("with-port", 8002)
    assert ask(network.outside, address_of(TWO), 8002)[0] == "with-port"
    network.kubectl("delete", "pod", "with-port", "without-port", "--wait=false")


def test_a_new_cluster_does_not_warn_of_its_missing_bridge(network: NetworkedCluster) -> None:
    assert not [node for node in NODES if "cannot probe for duplicate addresses" in network.log(node)]


def test_rolling_update_of_the_agents_loses_no_packets(network: NetworkedCluster, pods: dict[str, Pod]) -> None:
    network.kubectl("delete", "configmap", "weave-net", *SYSTEM)
    far = next(each for each in ready_pods(network, "app=web", 4).values() if each.node == THREE)
    to_service = network.address_of_service("c")
    pings = [Pings(pods["a"].namespace, target) for target in (pods["b"].ip, pods["c"].ip, far.ip)]
    for each in pings:
        each.begin()
    with Questions(pods["a"].namespace, to_service) as questions:
        network.update()
    for each in pings:
        each.end()
    assert set(questions.answers) == {("c", pods["a"].ip)}
    assert [each.lost for each in pings] == [0, 0, 0]
    made = ("configmaps", "--field-selector=metadata.name=weave-net", *SYSTEM)
    eventually(lambda: network.get(*made), "the new agents make the deleted ConfigMap again")


@pytest.fixture(scope="module")
def dead_node(network: NetworkedCluster) -> None:
    """The third node has died and was deleted."""
    network.nodes[THREE].die()
    network.kubectl("delete", "node", THREE)


@pytest.mark.usefixtures("dead_node")
def test_cluster_ip_reaches_local_remote_and_hairpin_endpoints(network: NetworkedCluster, pods: dict[str, Pod]) -> None:
    caller = pods["a"]
    for name in ("b", "c"):
        assert ask(caller.namespace, network.address_of_service(name), 80) == (name, caller.ip)
    # kube-proxy masquerades hairpin traffic, so the client address is not checked here.
    assert ask(caller.namespace, network.address_of_service("a"), 80)[0] == "a"


def test_node_port_is_reachable_from_pods_and_from_outside_the_cluster(
    network: NetworkedCluster, pods: dict[str, Pod]
) -> None:
    port = network.node_port("c")
    for node in (ONE, TWO):
        for client in (network.outside, pods["a"].namespace, pods["c"].namespace):
            assert ask(client, address_of(node), port)[0] == "c"


def test_external_traffic_policy_local_preserves_the_client_address(
    network: NetworkedCluster, pods: dict[str, Pod]
) -> None:
    network.apply(service("local", {"pod": "c"}, type="NodePort", externalTrafficPolicy="Local"))
    assert ask(network.outside, address_of(TWO), network.node_port("local")) == ("c", network.outside_address)


def test_client_ip_session_affinity_keeps_a_client_on_one_pod(network: NetworkedCluster, pods: dict[str, Pod]) -> None:
    network.apply(service("steady", {"set": "fixed"}, sessionAffinity="ClientIP"))
    address = network.address_of_service("steady")
    assert len({ask(pods["c"].namespace, address, 80)[0] for _ in range(10)}) == 1


def test_dual_stack_service_is_reachable_over_ipv4_and_ipv6(network: NetworkedCluster, pods: dict[str, Pod]) -> None:
    if not network.release.is_dual_stack:
        pytest.skip(f"services of Kubernetes {network.release} have one IP version")
    network.apply(service("dual", {"pod": "c"}, type="NodePort", ipFamilyPolicy="RequireDualStack"))
    ip4, ip6 = network.addresses_of_service("dual")
    assert ask(pods["a"].namespace, ip4, 80) == ("c", pods["a"].ip)
    assert ask(pods["a"].namespace, ip6, 80)[0] == "c"
    assert ask(network.outside, address6_of(ONE), network.node_port("dual"))[0] == "c"


def test_service_forwards_to_a_named_port_of_a_sidecar_container(
    network: NetworkedCluster, pods: dict[str, Pod]
) -> None:
    if not network.release.finds_ports_of_sidecars:
        pytest.skip(f"services of Kubernetes {network.release} do not find ports of sidecars by their names")
    described = pod("with-sidecar", TWO)
    (web,) = described["spec"]["containers"]
    sidecar = {"command": ["/bin/httpd", "-f", "-p", "9090", "-h", "/www"], "restartPolicy": "Always"}
    port = {"name": "side", "containerPort": 9090}
    described["spec"]["initContainers"] = [{"name": "side", "image": web["image"], "ports": [port], **sidecar}]
    ports = [{"port": 80, "targetPort": "side"}]
    network.apply(described, service("side", {"pod": "with-sidecar"}, ports=ports))
    assert ask(pods["a"].namespace, network.address_of_service("side"), 80)[0] == "with-sidecar"


def test_endpoints_of_a_headless_service_are_reachable(network: NetworkedCluster, pods: dict[str, Pod]) -> None:
    network.apply(service("headless", {"set": "fixed"}, clusterIP="None"))
    addresses: list[str] = []

    def are_there() -> bool:
        found = network.get("endpointslices", "-l", "kubernetes.io/service-name=headless")
        ends = (end for part in found for end in part["endpoints"] or () if end["conditions"]["ready"])
        addresses[:] = [address for end in ends for address in end["addresses"]]
        return len(addresses) == len(pods)

    eventually(are_there, "the pods of the headless service")
    assert {ask(pods["a"].namespace, address)[0] for address in addresses} == pods.keys()


def test_udp_service_forwards_requests_and_replies(network: NetworkedCluster, pods: dict[str, Pod]) -> None:
    ports = [{"name": "dns", "protocol": "UDP", "port": 53, "targetPort": 5353}]
    network.apply(service("datagrams", {"pod": "c"}, ports=ports))
    address = (network.address_of_service("datagrams"), 53)
    with datagram_socket(pods["c"].namespace, 5353) as server:
        server.settimeout(0.5)

        def is_answered() -> bool:
            with datagram_socket(pods["a"].namespace) as client:
                client.sendto(b"question", address)
                try:
                    question, caller = server.recvfrom(99)
                except TimeoutError:
                    return False
                server.sendto(b"answer", caller)
                assert (question, caller[0]) == (b"question", pods["a"].ip)
                assert client.recvfrom(99) == (b"answer", address)
                return True

        eventually(is_answered, "a datagram through the service")


def test_network_policy_applies_to_pod_ips_and_cluster_ips(network: NetworkedCluster, pods: dict[str, Pod]) -> None:
    only_b = {"from": [{"podSelector": {"matchLabels": {"pod": "b", max(MANY_LABELS): "x"}}}]}
    spec = {"podSelector": {"matchLabels": {"pod": "c"}}, "ingress": [only_b]}
    metadata = {"name": "only-b"}
    places = ((pods["c"].ip, PORT), (network.address_of_service("c"), 80))
    network.apply({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": metadata, "spec": spec})
    try:
        eventually(lambda: not any(is_open(pods["a"].namespace, *place) for place in places), "the policy holds")
        assert all(is_open(pods["b"].namespace, *place) for place in places)
    finally:
        network.kubectl("delete", "networkpolicy", "only-b")
    eventually(lambda: all(is_open(pods["a"].namespace, *place) for place in places), "the policy is gone")


def cluster_policy_kind(served: str) -> dict[str, Any]:
    """Describe the ClusterNetworkPolicy CRD with two versions, of which one is served."""
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    versions = [
        {"name": name, "served": name == served, "storage": name == served, "schema": schema}
        for name in ("v1alpha2", "v2")
    ]
    group, names = "policy.networking.k8s.io", {"kind": "ClusterNetworkPolicy", "plural": "clusternetworkpolicies"}
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": f"{names['plural']}.{group}", "annotations": {"api-approved.kubernetes.io": "unapproved"}},
        "spec": {"group": group, "scope": "Cluster", "names": names, "versions": versions},
    }


def test_cluster_network_policy_is_enforced_after_crd_install_and_version_change(
    network: NetworkedCluster, pods: dict[str, Pod]
) -> None:
    a, c = ({"pods": {"podSelector": {"matchLabels": {"pod": name}}}} for name in "ac")
    spec = {"tier": "Admin", "priority": 1, "subject": c, "ingress": [{"action": "Deny", "from": [a]}]}
    head = {"apiVersion": "policy.networking.k8s.io/v1alpha2", "kind": "ClusterNetworkPolicy"}
    network.apply(cluster_policy_kind("v1alpha2"))
    try:
        eventually(lambda: head["kind"] in network.kubectl("api-resources", is_sure=False), "the kind")
        network.apply({**head, "metadata": {"name": "not-a"}, "spec": spec})
        eventually(lambda: not is_open(pods["a"].namespace, pods["c"].ip, PORT), "the policy holds")
        network.apply(cluster_policy_kind("v2"))
        eventually(lambda: "ClusterNetworkPolicy as v2" in network.weave(TWO, "status"), "the alarm")
        assert not is_open(pods["a"].namespace, pods["c"].ip, PORT)
    finally:
        path = "/apis/policy.networking.k8s.io/v2/clusternetworkpolicies/not-a"
        network.kubectl("delete", "--raw", path)
    eventually(lambda: is_open(pods["a"].namespace, pods["c"].ip, PORT), "the policy is gone")


def test_kubectl_exec_and_logs_work_for_overlay_pods(network: NetworkedCluster, pods: dict[str, Pod]) -> None:
    shown = network.kubectl("exec", "c", "--", "ip", "-4", "address", "show", "eth0")
    assert f"inet {pods['c'].ip}/12" in shown
    assert network.kubectl("logs", "c") == ""


@pytest.mark.usefixtures("dead_node")
def test_remaining_nodes_detect_that_a_dead_node_was_deleted(network: NetworkedCluster) -> None:
    # The takeover of its addresses follows a minute later; the simulator tests cover that.
    eventually(lambda: f"nodes were deleted: {THREE};" in network.log(TWO), "word of the deleted node")


def test_agent_and_pod_restarts_work_while_the_api_server_is_down(
    network: NetworkedCluster, pods: dict[str, Pod]
) -> None:
    to_service = network.address_of_service("c")
    network.head.stop("kube-apiserver")
    try:
        pings = Pings(pods["a"].namespace, pods["c"].ip)
        pings.begin()
        network.restart_agent(ONE)
        restarted = network.restart_sandbox(pods["b"])
        assert ask(pods["a"].namespace, restarted.ip) == ("b", pods["a"].ip)
        assert ask(restarted.namespace, to_service, 80) == ("c", restarted.ip)
        pings.end()
        assert pings.lost == 0
    finally:
        network.start_api_server()
        network.wait_for_api_server()


def test_rolling_out_a_password_node_by_node_loses_no_packets(network: NetworkedCluster, pods: dict[str, Pod]) -> None:
    pings = Pings(pods["a"].namespace, pods["c"].ip)
    pings.begin()
    try:
        network.begin_password()
    finally:
        pings.end(linger_s=20.0)
    assert pings.lost == 0


def test_kubectl_delete_leaves_the_nodes_clean(network: NetworkedCluster) -> None:
    network.remove()
    for node in (ONE, TWO):
        eventually(lambda: not network.remains(node), f"the end of all that was on {node}")  # noqa: B023
