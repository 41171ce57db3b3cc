"""Tests weavenet as the network of a real Kubernetes cluster, from `kubectl apply` to `kubectl delete`.

The tests share one cluster and run in file order: one of them kills a node, and the last one uninstalls weavenet.
"""

import json
import os
import shutil
import subprocess
from ipaddress import ip_address, ip_network
from typing import Any

import pytest

from tests.kernel.packets_each_ms import Pings
from tests.kubernetes.add_on import MANIFEST, SYSTEM, NetworkedCluster
from tests.kubernetes.cluster_world import DEBIAN_PLUGINS, NODES, PODS, address6_of, address_of
from tests.kubernetes.images import PORT
from tests.kubernetes.pods import (
    Pod,
    RequestLoop,
    datagram_socket,
    http_get,
    is_open,
    pod,
    pod_spec,
    ready_pods,
    service,
)
from tests.support.namespace_machine import eventually

ONE, TWO, THREE = NODES
MANY_LABELS = {f"zone.example.com/label-{number:04}": "x" for number in range(1_000)}
"""More labels than fit into one fact."""
LIMITS = {"ingress": "20M", "egress": "10M"}
OLD_PLUGIN = r"""#!/bin/sh
case $CNI_COMMAND in
VERSION) echo '{"cniVersion": "1.0.0", "supportedVersions": ["0.4.0", "1.0.0"]}' ;;
ADD) exec python3 -c 'import json, sys; print(json.dumps(json.load(sys.stdin)["prevResult"]))' ;;
DEL | CHECK) ;;
*) echo '{"code": 4, "msg": "missing containerID"}'; exit 1 ;;
esac
"""
"""A chained plugin that predates STATUS."""


@pytest.fixture(scope="module")
def pods(network: NetworkedCluster) -> dict[str, Pod]:
    """Pods a and b on the first node, c on the second."""
    services = (service(name, {"pod": name}, type="NodePort") for name in ("a", "b", "c"))
    placement = {"a": ONE, "b": ONE, "c": TWO}
    network.apply(
        *(pod(name, node, set="fixed", **(MANY_LABELS if name == "b" else {})) for name, node in placement.items()),
        *services,
    )
    return ready_pods(network, "set=fixed", len(placement))


def test_applying_the_manifest_makes_every_node_ready(network: NetworkedCluster) -> None:
    for node in network.get("nodes"):
        conditions = {condition["type"]: condition for condition in node["status"]["conditions"]}
        assert conditions["Ready"]["status"] == "True"
        assert conditions["NetworkUnavailable"]["status"] == "False"
    assert network.kubectl("diff", "-f", "-", text=network.manifest) == "", "the server has changed the manifest"


def test_new_cluster_has_generated_a_password_that_keeps_other_machines_out(network: NetworkedCluster) -> None:
    assert network.kubectl("get", "secret", "weavenet-generated", "-o", "jsonpath={.data.password}", *SYSTEM)
    assert "established" not in network.refusal_of_outsider(address_of(ONE))
    eventually(
        lambda: network.weave(ONE, "status", "connections").count("unencrypted fastdp") == 2, "the fast datapath"
    )
    account = "--as=system:serviceaccount:kube-system:weave-net"
    for request in ("create secrets", "list secrets", "get secrets/weave-passwd"):
        assert network.kubectl("auth", "can-i", *request.split(), account, *SYSTEM, is_sure=False).strip() != "yes"


def test_network_unavailable_condition_set_by_a_cloud_is_cleared_again(network: NetworkedCluster) -> None:
    (node,) = network.get("nodes", f"--field-selector=metadata.name={THREE}")
    (condition,) = (item for item in node["status"]["conditions"] if item["type"] == "NetworkUnavailable")
    condition.update(status="True", reason="NoRouteCreated")
    del node["metadata"]["resourceVersion"]
    network.kubectl("replace", "--raw", f"/api/v1/nodes/{THREE}/status", "-f", "-", text=json.dumps(node))
    eventually(network.is_network_marked, "the WeaveIsUp condition on all nodes")


def test_agent_has_a_read_only_root_and_shares_the_nodes_xtables_lock(network: NetworkedCluster) -> None:
    assert os.statvfs(network.in_agent(ONE, "/")).f_flag & os.ST_RDONLY
    assert network.in_agent(ONE, "/run/xtables.lock").samefile(network.nodes[ONE].folder / "run/xtables.lock")


def test_node_without_overlay_pods_reaches_cluster_ips_and_serves_node_ports(
    network: NetworkedCluster, pods: dict[str, Pod]
) -> None:
    # An API server on such a node connects to webhooks, and load balancers send traffic to any node.
    assert http_get(network.nodes[THREE].network, network.address_of_service("a"), 80)[0] == "a"
    assert http_get(network.outside, address_of(THREE), network.node_port("a"))[0] == "a"


def test_pod_from_a_previous_cni_plugin_joins_the_overlay_when_recreated(network: NetworkedCluster) -> None:
    (before,) = ready_pods(network, "pod=before", 1).values()
    assert before.ip.startswith("10.244."), "a running pod stays on its previous network"
    network.kubectl("delete", "pod", "before")
    network.apply(pod("before", THREE))
    (after,) = ready_pods(network, "pod=before", 1).values()
    assert ip_address(after.ip) in ip_network(PODS)


@pytest.fixture(scope="module")
def replicas(network: NetworkedCluster) -> dict[str, Pod]:
    """The pods of a deployment, spread over all nodes."""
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
    return ready_pods(network, "app=web", 4)


def test_pods_of_a_deployment_reach_each_other_on_all_nodes(
    network: NetworkedCluster, replicas: dict[str, Pod]
) -> None:
    assert {replica.node for replica in replicas.values()} == set(NODES)
    for source in replicas.values():
        assert {http_get(source.namespace, other.ip) for other in replicas.values()} == {
            (name, source.ip) for name in replicas
        }


def test_host_ports_work_only_with_portmap_in_debians_plugin_directory(network: NetworkedCluster) -> None:
    def start(name: str, port: int) -> None:
        pod_manifest = pod(name, TWO)
        pod_manifest["spec"]["containers"][0]["ports"][0]["hostPort"] = port
        network.apply(pod_manifest)
        ready_pods(network, f"pod={name}", 1)

    assert network.has_portmap(TWO)
    # Debian's containerd does not search /opt/cni/bin.
    network.nodes[TWO].run("mv", f"{DEBIAN_PLUGINS}/portmap", "/opt/cni/bin/")
    eventually(lambda: not network.has_portmap(TWO), "a configuration without portmap")
    start("without-port", 8001)
    alarm = f"hostPort of default/without-port does nothing: → install the plugin portmap in {DEBIAN_PLUGINS}"
    eventually(lambda: alarm in " ".join(network.weave(TWO, "doctor").split()), "the alarm and its advice")
    network.nodes[TWO].run("mv", "/opt/cni/bin/portmap", DEBIAN_PLUGINS)
    eventually(lambda: network.has_portmap(TWO), "a configuration with portmap")
    start("with-port", 8002)
    assert http_get(network.outside, address_of(TWO), 8002)[0] == "with-port"
    network.kubectl("delete", "pod", "with-port", "without-port", "--wait=false")


def inside(container: Pod, *command: str) -> str:
    """Run a program of this machine in a pod's network namespace; return its output."""
    args = ("nsenter", f"--net={container.namespace}", *command)
    return subprocess.run(args, capture_output=True, text=True, check=True).stdout


def test_containerd_applies_bandwidth_annotations_and_an_edited_configuration(
    network: NetworkedCluster, pods: dict[str, Pod]
) -> None:
    node = network.nodes[ONE]
    file = node.folder / "cni/10-weave.conflist"
    original = file.read_text()
    edited = {**json.loads(original), "cniVersions": ["0.4.0", "1.0.0", "1.1.0"]}
    ipam = {"ips": ["10.32.9.9"], "gateway": "10.32.9.1", "routes": [{"dst": "198.18.0.0/24"}]}
    edited["plugins"][0].update(mtu=1300, ipam=ipam)
    edited["plugins"].append({"type": "old"})
    node.run("sh", "-c", "cat >/opt/cni/bin/old; chmod +x /opt/cni/bin/old", text=OLD_PLUGIN)
    limited = pod("limited", ONE)
    limited["metadata"]["annotations"] = {f"kubernetes.io/{way}-bandwidth": rate for way, rate in LIMITS.items()}
    try:
        file.write_text(json.dumps(edited))
        eventually(lambda: "1.1.0" not in file.read_text(), "a configuration that the appended plugin supports")
        network.apply(limited)
        (running,) = ready_pods(network, "pod=limited", 1).values()
        assert running.ip == "10.32.9.9"
        assert "mtu 1300" in inside(running, "ip", "link", "show", "eth0")
        assert "198.18.0.0/24 via 10.32.9.1" in inside(running, "ip", "route")
        assert all(f"rate {rate}bit" in inside(running, "tc", "qdisc") for rate in LIMITS.values())
        assert http_get(pods["c"].namespace, running.ip)[0] == "limited"
        assert network.is_ready(ONE)
    finally:
        network.kubectl("delete", "pod", "limited", "--ignore-not-found")
        file.write_text(original)


def test_example_overlay_sets_the_image_the_range_and_the_password(network: NetworkedCluster) -> None:
    for name in ("kubernetes", "kustomize-example"):
        shutil.copytree(MANIFEST.parents[1] / name, network.directory / name, dirs_exist_ok=True)
    overlay = network.directory / "kustomize-example"
    (overlay / "weave-passwd").write_text("only-for-tests")
    file = overlay / "kustomization.yaml"
    file.write_text(file.read_text().replace(PODS, "10.42.0.0/16"))
    output = network.kubectl("apply", "--dry-run=server", "-k", str(overlay), "-o", "json")
    objects = {
        item["kind"]: item for item in json.loads(output)["items"] if item["metadata"]["name"] != "weavenet-generated"
    }
    (container,) = objects["DaemonSet"]["spec"]["template"]["spec"]["containers"]
    assert container["image"] == "registry.example.com/weave:VERSION"
    assert {"name": "IPALLOC_RANGE", "value": "10.42.0.0/16"} in container["env"]
    assert container["args"] == ["agent", "--kubernetes"]
    assert (objects["Secret"]["metadata"]["name"], list(objects["Secret"]["data"])) == (
        "weave-passwd",
        ["weave-passwd"],
    )


def test_agents_use_less_memory_than_they_request(network: NetworkedCluster, pods: dict[str, Pod]) -> None:
    ((name, agent),) = (item for item in network.agents().items() if item[1]["spec"]["nodeName"] == ONE)
    request = int(agent["spec"]["containers"][0]["resources"]["requests"]["memory"].removesuffix("Mi")) << 20

    def working_set() -> int:
        summary = json.loads(network.kubectl("get", "--raw", f"/api/v1/nodes/{ONE}/proxy/stats/summary"))
        own = (item for item in summary["pods"] or () if item["podRef"]["name"] == name)
        return sum(item.get("memory", {}).get("workingSetBytes", 0) for item in own)

    eventually(working_set, "kubelet reports the agent's memory")
    assert working_set() < request


def test_a_new_cluster_does_not_warn_of_its_missing_bridge(network: NetworkedCluster) -> None:
    assert not [node for node in NODES if "cannot probe for duplicate addresses" in network.log(node)]


def test_rolling_update_of_the_agents_loses_no_packets(
    network: NetworkedCluster, pods: dict[str, Pod], replicas: dict[str, Pod]
) -> None:
    network.kubectl("delete", "configmap", "weave-net", *SYSTEM)
    remote = next(replica for replica in replicas.values() if replica.node == THREE)
    service_ip = network.address_of_service("c")
    pings = [Pings(pods["a"].namespace, target) for target in (pods["b"].ip, pods["c"].ip, remote.ip)]
    for ping in pings:
        ping.begin()
    with RequestLoop(pods["a"].namespace, service_ip) as requests:
        network.update()
    for ping in pings:
        ping.end()
    assert set(requests.responses) == {("c", pods["a"].ip)}
    assert [ping.lost for ping in pings] == [0, 0, 0]
    query = ("configmaps", "--field-selector=metadata.name=weave-net", *SYSTEM)
    eventually(lambda: network.get(*query), "the new agents recreate the deleted ConfigMap")


@pytest.fixture(scope="module")
def dead_node(network: NetworkedCluster) -> None:
    """The third node has died and was deleted."""
    network.nodes[THREE].die()
    network.kubectl("delete", "node", THREE)


@pytest.mark.usefixtures("dead_node")
def test_cluster_ip_reaches_local_remote_and_hairpin_endpoints(network: NetworkedCluster, pods: dict[str, Pod]) -> None:
    client = pods["a"]
    for name in ("b", "c"):
        assert http_get(client.namespace, network.address_of_service(name), 80) == (name, client.ip)
    # kube-proxy masquerades hairpin traffic, so the client address is not checked here.
    assert http_get(client.namespace, network.address_of_service("a"), 80)[0] == "a"


def test_node_port_is_reachable_from_pods_and_from_outside_the_cluster(
    network: NetworkedCluster, pods: dict[str, Pod]
) -> None:
    port = network.node_port("c")
    for node in (ONE, TWO):
        for client in (network.outside, pods["a"].namespace, pods["c"].namespace):
            assert http_get(client, address_of(node), port)[0] == "c"


def test_external_traffic_policy_local_preserves_the_client_address(
    network: NetworkedCluster, pods: dict[str, Pod]
) -> None:
    network.apply(service("local", {"pod": "c"}, type="NodePort", externalTrafficPolicy="Local"))
    assert http_get(network.outside, address_of(TWO), network.node_port("local")) == ("c", network.outside_address)


def test_client_ip_session_affinity_keeps_a_client_on_one_pod(network: NetworkedCluster, pods: dict[str, Pod]) -> None:
    network.apply(service("steady", {"set": "fixed"}, sessionAffinity="ClientIP"))
    address = network.address_of_service("steady")
    assert len({http_get(pods["c"].namespace, address, 80)[0] for _ in range(10)}) == 1


def test_dual_stack_service_is_reachable_over_ipv4_and_ipv6(network: NetworkedCluster, pods: dict[str, Pod]) -> None:
    if not network.release.is_dual_stack:
        pytest.skip(f"services of Kubernetes {network.release} have one IP version")
    network.apply(service("dual", {"pod": "c"}, type="NodePort", ipFamilyPolicy="RequireDualStack"))
    ip4, ip6 = network.addresses_of_service("dual")
    assert http_get(pods["a"].namespace, ip4, 80) == ("c", pods["a"].ip)
    assert http_get(pods["a"].namespace, ip6, 80)[0] == "c"
    assert http_get(network.outside, address6_of(ONE), network.node_port("dual"))[0] == "c"


def test_service_forwards_to_a_named_port_of_a_sidecar_container(
    network: NetworkedCluster, pods: dict[str, Pod]
) -> None:
    if not network.release.finds_ports_of_sidecars:
        pytest.skip(f"services of Kubernetes {network.release} do not find ports of sidecars by their names")
    pod_manifest = pod("with-sidecar", TWO)
    (web,) = pod_manifest["spec"]["containers"]
    sidecar = {"command": ["/bin/httpd", "-f", "-p", "9090", "-h", "/www"], "restartPolicy": "Always"}
    port = {"name": "side", "containerPort": 9090}
    pod_manifest["spec"]["initContainers"] = [{"name": "side", "image": web["image"], "ports": [port], **sidecar}]
    ports = [{"port": 80, "targetPort": "side"}]
    network.apply(pod_manifest, service("side", {"pod": "with-sidecar"}, ports=ports))
    assert http_get(pods["a"].namespace, network.address_of_service("side"), 80)[0] == "with-sidecar"


def test_endpoints_of_a_headless_service_are_reachable(network: NetworkedCluster, pods: dict[str, Pod]) -> None:
    network.apply(service("headless", {"set": "fixed"}, clusterIP="None"))
    addresses: list[str] = []

    def has_all_endpoints() -> bool:
        slices = network.get("endpointslices", "-l", "kubernetes.io/service-name=headless")
        endpoints = (
            endpoint
            for endpoint_slice in slices
            for endpoint in endpoint_slice["endpoints"] or ()
            if endpoint["conditions"]["ready"]
        )
        addresses[:] = [address for endpoint in endpoints for address in endpoint["addresses"]]
        return len(addresses) == len(pods)

    eventually(has_all_endpoints, "the pods of the headless service")
    assert {http_get(pods["a"].namespace, address)[0] for address in addresses} == pods.keys()


def test_udp_service_forwards_requests_and_replies(network: NetworkedCluster, pods: dict[str, Pod]) -> None:
    ports = [{"name": "dns", "protocol": "UDP", "port": 53, "targetPort": 5353}]
    network.apply(service("datagrams", {"pod": "c"}, ports=ports))
    address = (network.address_of_service("datagrams"), 53)
    with datagram_socket(pods["c"].namespace, 5353) as server:
        server.settimeout(0.5)

        def has_responded() -> bool:
            with datagram_socket(pods["a"].namespace) as client:
                client.sendto(b"question", address)
                try:
                    request, sender = server.recvfrom(99)
                except TimeoutError:
                    return False
                server.sendto(b"answer", sender)
                assert (request, sender[0]) == (b"question", pods["a"].ip)
                assert client.recvfrom(99) == (b"answer", address)
                return True

        eventually(has_responded, "a datagram through the service")


def test_network_policy_applies_to_pod_ips_and_cluster_ips(network: NetworkedCluster, pods: dict[str, Pod]) -> None:
    only_b = {"from": [{"podSelector": {"matchLabels": {"pod": "b", max(MANY_LABELS): "x"}}}]}
    spec = {"podSelector": {"matchLabels": {"pod": "c"}}, "ingress": [only_b]}
    metadata = {"name": "only-b"}
    targets = ((pods["c"].ip, PORT), (network.address_of_service("c"), 80))
    network.apply({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": metadata, "spec": spec})
    try:
        eventually(
            lambda: not any(is_open(pods["a"].namespace, *target) for target in targets), "the policy is enforced"
        )
        assert all(is_open(pods["b"].namespace, *target) for target in targets)
    finally:
        network.kubectl("delete", "networkpolicy", "only-b")
    eventually(
        lambda: all(is_open(pods["a"].namespace, *target) for target in targets), "the policy is no longer enforced"
    )


def test_pod_forwards_for_others_only_if_its_namespace_grants_it(
    network: NetworkedCluster, pods: dict[str, Pod]
) -> None:
    def passes() -> bool:
        ping = ("ping", "-c1", "-W1", "-I", client, pods["c"].ip)
        return subprocess.run(("nsenter", f"--net={pods['a'].namespace}", *ping), check=False).returncode == 0

    client, spec = "192.168.255.6", {"podSelector": {"matchLabels": {"pod": "none"}}}
    inside(pods["a"], "ip", "address", "add", f"{client}/32", "dev", "lo")
    inside(pods["c"], "ip", "route", "add", client, "via", pods["a"].ip)
    network.kubectl("label", "pod", "a", "weavenet/forwarding=true")
    head = {"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy"}
    network.apply({**head, "metadata": {"name": "unrelated"}, "spec": spec})
    try:
        eventually(lambda: not passes(), "the forwarded packets are dropped")
        drops = network.weave(ONE, "policy", "drops", "default/a")
        assert f"{client} to default/c" in drops
        assert "sent by default/a" in drops
        network.kubectl("label", "namespace", "default", "weavenet/allow-forwarding=true")
        eventually(passes, "the forwarded packets pass")
    finally:
        network.kubectl("delete", "networkpolicy", "unrelated")
        inside(pods["a"], "ip", "address", "del", f"{client}/32", "dev", "lo")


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
        eventually(lambda: not is_open(pods["a"].namespace, pods["c"].ip, PORT), "the policy is enforced")
        network.apply(cluster_policy_kind("v2"))
        eventually(lambda: "ClusterNetworkPolicy as v2" in network.weave(TWO, "status"), "the alarm")
        assert not is_open(pods["a"].namespace, pods["c"].ip, PORT)
    finally:
        path = "/apis/policy.networking.k8s.io/v2/clusternetworkpolicies/not-a"
        network.kubectl("delete", "--raw", path)
    eventually(lambda: is_open(pods["a"].namespace, pods["c"].ip, PORT), "the policy is no longer enforced")


def test_kubectl_exec_and_logs_work_for_overlay_pods(network: NetworkedCluster, pods: dict[str, Pod]) -> None:
    output = network.kubectl("exec", "c", "--", "ip", "-4", "address", "show", "eth0")
    assert f"inet {pods['c'].ip}/12" in output
    assert network.kubectl("logs", "c") == ""


@pytest.mark.usefixtures("dead_node")
def test_remaining_nodes_detect_that_a_dead_node_was_deleted(network: NetworkedCluster) -> None:
    # The takeover of its addresses follows a minute later; the simulator tests cover that.
    eventually(lambda: f"nodes were deleted: {THREE};" in network.log(TWO), "the log entry about the deleted node")


def test_agent_and_pod_restarts_work_while_the_api_server_is_down(
    network: NetworkedCluster, pods: dict[str, Pod]
) -> None:
    service_ip = network.address_of_service("c")
    pings = Pings(pods["a"].namespace, pods["c"].ip)
    network.head.stop("kube-apiserver")
    pings.begin()
    try:
        network.restart_agent(ONE)
        restarted = network.restart_sandbox(pods["b"])
        assert http_get(pods["a"].namespace, restarted.ip) == ("b", pods["a"].ip)
        assert http_get(restarted.namespace, service_ip, 80) == ("c", restarted.ip)
    finally:
        pings.end()
        network.start_api_server()
        network.wait_for_api_server()
    assert pings.lost == 0


def test_rolling_out_a_password_node_by_node_loses_no_packets(network: NetworkedCluster, pods: dict[str, Pod]) -> None:
    pings = Pings(pods["a"].namespace, pods["c"].ip)
    pings.begin()
    try:
        network.enable_password()
    finally:
        pings.end(linger_s=20.0)
    assert pings.lost == 0


def test_kubectl_delete_leaves_the_nodes_clean(network: NetworkedCluster) -> None:
    network.remove()
    for node in (ONE, TWO):
        eventually(lambda: not network.remaining_state(node), f"{node} is clean")  # noqa: B023
