"""A cluster that runs Weave Net's add-on or a stand-in for it, and the steps of its migration."""

import contextlib
import json
import os
import re
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from itertools import count, cycle, product
from pathlib import Path
from typing import Any

from tests.kubernetes.add_on import MANIFEST, SYSTEM, NetworkedCluster
from tests.kubernetes.cluster_world import PODS6, has_condition
from tests.kubernetes.pods import Pod, http_get, ready_pods
from tests.kubernetes.probe_matrix import ProbeMatrix, matrix_objects, quiet_pod
from tests.support.namespace_machine import eventually

RANGE, MTU = "10.48.0.0/14", 1_360
"""Neither is a default, so both must be carried over."""
SECRET = {"secretKeyRef": {"name": "old-password", "key": "password"}}
OBJECTS = "daemonsets,configmaps,clusterroles,clusterrolebindings,roles,rolebindings,serviceaccounts"
NODE_CHANGING_KUBECTL = """#!/bin/sh
PATH=${PATH#*:}
[ "$2" != patch ] || kubectl annotate nodes --all --overwrite "example.com/changed-by=$$" >/dev/null || exit
exec kubectl "$@"
"""


class MigratingCluster(NetworkedCluster):
    """A cluster whose pod CIDR is `RANGE`."""

    old_manifest = ""
    """What `install_old` has applied."""

    @property
    def pods(self) -> str:
        return self._families(RANGE, PODS6)

    def install_old(self, objects: list[dict[str, Any]], *, has_password: bool, **variables: str) -> None:
        """Apply the old add-on's manifest with this cluster's settings and further variables."""
        (daemon_set,) = (item for item in objects if item["kind"] == "DaemonSet")
        values = {"IPALLOC_RANGE": RANGE, "WEAVE_MTU": str(MTU), "NO_MASQ_LOCAL": "0", "CHECKPOINT_DISABLE": "1"}
        env = daemon_set["spec"]["template"]["spec"]["containers"][0]["env"]
        env += [{"name": name, "value": value} for name, value in (values | variables).items()]
        if has_password:
            self.kubectl("create", "secret", "generic", "old-password", "--from-literal=password=for-tests", *SYSTEM)
            env.append({"name": "WEAVE_PASSWORD", "valueFrom": SECRET})
        for node in self.nodes.values():
            # kubeadm requires IP forwarding, and Weave Net relies on it.
            node.run("sysctl", "-w", "net.ipv4.ip_forward=1")
        self.apply(*objects)
        self.old_manifest = json.dumps({"apiVersion": "v1", "kind": "List", "items": objects})
        eventually(self.are_agents_ready, "the old add-on is ready")
        self.wait_for_nodes()

    @property
    def written_manifest(self) -> Path:
        """The file that `finish` writes."""
        return self.directory / "weavenet-cluster.yaml"

    def migrate(self, *args: str) -> subprocess.CompletedProcess[str]:
        """Run `migrate.py`."""
        env = {"KUBECONFIG": f"{self.directory}/kubeconfig", "HOME": str(self.head.folder)}
        env["PATH"] = f"{self.directory}/wrappers:{self._search_path}:{os.environ['PATH']}"
        command = ("nsenter", f"--net={self.outside}", sys.executable, "-I", MANIFEST.with_name("migrate.py"), *args)
        return subprocess.run(command, env=env, cwd=self.directory, capture_output=True, text=True, check=False)

    def must_migrate(self, *args: str) -> str:
        """Run `migrate.py`, which must succeed; return its output."""
        result = self.migrate(*args, *(("--timeout=180",) if args[0] == "move" else ()))
        assert result.returncode == 0, result.stderr + self.kubectl("logs", "-l", "name=weave-net", "--prefix", *SYSTEM)
        return result.stdout

    @contextlib.contextmanager
    def changing_nodes(self) -> Iterator[None]:
        """Change all nodes right before each patch of `migrate.py`, as kubelet and controllers may at any time."""
        wrapper = self.directory / "wrappers" / "kubectl"
        wrapper.parent.mkdir(exist_ok=True)
        wrapper.write_text(NODE_CHANGING_KUBECTL)
        wrapper.chmod(0o755)
        try:
            yield
        finally:
            wrapper.unlink()

    def start_matrix(self, nodes: tuple[str, ...]) -> dict[str, Pod]:
        """Create the pods of the probe matrix."""
        self.apply(*matrix_objects(nodes))
        return ready_pods(self, "set=matrix", 3 * len(nodes))

    def probes(self, pods: dict[str, Pod]) -> ProbeMatrix:
        """Return the probe matrix of these pods."""
        services = {service["metadata"]["name"]: service["spec"]["clusterIP"] for service in self.get("services")}
        return ProbeMatrix(pods, {name: address for name, address in services.items() if name in pods})

    def identities(self) -> dict[str, object]:
        """Return what changes if a pod of the matrix is restarted, or it or a node is renumbered."""
        show = ("ip", "-brief", "-4", "address", "show", "weave")
        return {name: node.run(*show).split()[2:] for name, node in self.nodes.items()} | {
            pod["metadata"]["name"]: (pod["status"]["podIP"], pod["status"]["containerStatuses"][0]["containerID"])
            for pod in self.get("pods", "-l", "set=matrix")
        }

    def check_new_pod(self, name: str, node: str, pods: dict[str, Pod]) -> None:
        """Create a client, which must get an address of its own and reach all servers."""
        self.apply(quiet_pod(name, node, role="client", set="new"))
        (new,) = ready_pods(self, f"pod={name}", 1).values()
        running = [pod for pod in self.get("pods") if has_condition(pod, "Ready")]
        assert [pod["metadata"]["name"] for pod in running if pod["status"]["podIP"] == new.ip] == [name]
        for server in (pod for pod in pods.values() if pod.name.startswith("server")):
            assert http_get(new.namespace, server.ip) == (server.name, new.ip)

    @contextlib.contextmanager
    def creating_pods(self, pods: dict[str, Pod]) -> Iterator[None]:
        """Create and delete pods on one node after the other, for the duration of a `with` block."""
        stop = threading.Event()

        def churn() -> None:
            for number, node in zip(count(), cycle(sorted({pod.node for pod in pods.values()}))):
                self.check_new_pod(f"new-{number}", node, pods)
                self.kubectl("delete", "pod", f"new-{number - 4}", "--ignore-not-found", "--wait=false")
                if stop.wait(1):
                    return

        with ThreadPoolExecutor(1) as pool:
            future = pool.submit(churn)
            try:
                yield
            finally:
                stop.set()
            future.result()

    def has_flushed_flows(self) -> bool:
        """Return whether the gateway has accepted a connection that makes Weave Net flush its flows."""
        log = self.kubectl("logs", "daemonset/weave-net-gateway", *SYSTEM)
        return bool(re.search(r"127\.0\.0\.1.*connection added", log))

    def old_peers(self) -> list[str]:
        """Return the nodes whose ranges Weave Net would reclaim if they were deleted."""
        (config_map,) = self.get("configmaps", "--field-selector=metadata.name=weave-net", *SYSTEM)
        peers = json.loads(config_map["metadata"]["annotations"]["kube-peers.weave.works/peers"])["Peers"]
        return sorted(peer["NodeName"] for peer in peers)

    def check_only_weavenet_remains(self) -> None:
        """The cluster has the objects of the ordinary manifest, and the nodes have nothing of Weave Net."""
        names = {item["metadata"]["name"] for item in self.get(OBJECTS, *SYSTEM)}
        assert {name for name in names if "weave" in name} == {"weave-net", "weavenet-installed"}
        for node in self.get("nodes"):
            name = node["metadata"]["name"]
            assert not [
                key for key in (*node["metadata"]["labels"], *node["metadata"]["annotations"]) if "weave" in key
            ]
            eventually(lambda: not self._leftovers(name), f"{name} is clean: {self._leftovers(name)}")  # noqa: B023
            assert "ALARM" not in self.weave(name, "status").upper(), self.weave(name, "status")

    def _leftovers(self, node: str) -> list[str]:
        script = "ip -br link; iptables-legacy-save; nft list tables; ls /opt/cni/bin /var/lib/weave"
        script += "; ! command -v ipset >/dev/null || ipset list -n | sed 's/^/ipset /'"
        markers = (
            "vethwe-bridge",
            "vethwe-gateway",
            "vethwe-uplink",
            "WEAVE",
            "NFLOG",
            "weave-import",
            "weave-gateway",
        )
        markers += ("weave-plugin", "weave-ipam", "weave-netdata", "ipset weave")
        return [
            line for line in self.nodes[node].run("sh", "-c", script).splitlines() if any(m in line for m in markers)
        ]

    def cni(self, command: str, pod: Pod) -> str:
        """Invoke CHECK for a pod, or GC without it, as the runtime would; return the plugin's output."""
        node = self.nodes[pod.node]
        caches = [json.loads(file.read_text()) for file in Path(f"/proc/{node.pid}/root/var/lib/cni/results").iterdir()]
        caches = [entry for entry in caches if entry["ifName"] == "eth0"]
        (attachment,) = (entry for entry in caches if ["K8S_POD_NAME", pod.name] in entry["cniArgs"])
        valid = [{"containerID": entry["containerId"], "ifname": "eth0"} for entry in caches if entry is not attachment]
        config = {"cniVersion": "1.1.0", "name": "weave", "type": "weave-net", "prevResult": attachment["result"]}
        inode = str(os.stat(pod.namespace).st_ino)
        netns = node.run("find", "/var/run/netns/", "-type", "f", "-exec", "stat", "-c", "%i %n", "{}", "+").split()
        env = {"COMMAND": command, "CONTAINERID": attachment["containerId"], "IFNAME": "eth0", "PATH": "/opt/cni/bin"}
        args = [f"CNI_{key}={value}" for key, value in {**env, "NETNS": netns[netns.index(inode) + 1]}.items()]
        text = json.dumps({**config, "cni.dev/valid-attachments": valid})
        return node.run("env", *args, "/opt/cni/bin/weave-net", text=text, is_sure=False)


def migrate_under_probes(cluster: MigratingCluster, pods: dict[str, Pod], dead: str = "") -> list[str]:
    """Migrate three nodes and finish; return a line about the pauses of each step.

    `dead` is a deleted node that still owns addresses.
    """
    first, second, third = cluster.nodes
    before, lines = cluster.identities(), []
    with cluster.probes(pods) as probes, cluster.creating_pods(pods):
        for node, args in ((first, ("move", first)), (second, ("move", second)), (third, ("move", "--all"))):
            since_s = time.monotonic()
            cluster.must_migrate(*args)
            probes.check()
            own, others = (probes.longest_pause(since_s, node, is_involved=involved) for involved in (True, False))
            lines.append(f"{node}: {own:.2f} s, other nodes {others:.2f} s, load {os.getloadavg()[0]:.1f}")
            assert node not in cluster.old_peers()
            if node == first:
                eventually(cluster.has_flushed_flows, "the agent has connected to the gateway")
                assert f"not migrated yet: {second}, {third}" in cluster.migrate("finish").stderr
                assert "the only way is forward" in cluster.migrate("abort").stderr
        since_s = time.monotonic()
        if dead:
            assert f"--dead {dead}" in cluster.migrate("finish").stderr
        cluster.must_migrate("finish", *(("--dead", dead) if dead else ()))
        cluster.check_only_weavenet_remains()
        probes.check()
        lines.append(f"finish: {probes.longest_pause(since_s, '', is_involved=False):.2f} s")
    assert cluster.identities() == before
    assert RANGE in cluster.written_manifest.read_text()
    return lines


def check_deleting_the_old_manifest_wipes_no_node(cluster: MigratingCluster, pods: dict[str, Pod]) -> None:
    """After `finish`, delete the objects of Weave Net's manifest, and apply the manifest that `finish` has written."""
    before, is_encrypted = cluster.identities(), cluster.is_encrypted()
    cluster.wait_for_watches()
    cluster.kubectl("delete", "--ignore-not-found", "-f", "-", text=cluster.old_manifest)
    cluster.kubectl("delete", "secret", "old-password", "--ignore-not-found", *SYSTEM)
    eventually(lambda: not cluster.agents(), "the agents have exited")
    assert cluster.identities() == before
    assert "has been migrated, but the DaemonSet weave-net is missing" in cluster.migrate("status").stderr
    cluster.kubectl("apply", "-f", str(cluster.written_manifest))
    eventually(cluster.are_agents_ready, "the agents are ready")
    check_pods_have_their_network(cluster, pods, "after-deletion")
    assert cluster.identities() == before
    eventually(lambda: cluster.is_encrypted() == is_encrypted, "encryption is as before")


def check_pods_have_their_network(cluster: MigratingCluster, pods: dict[str, Pod], new_pod: str) -> None:
    """Every client reaches every server from its own address, and so does a new pod on the first node."""
    clients, servers = ([pod for pod in pods.values() if pod.name.startswith(role)] for role in ("client", "server"))
    for client, server in product(clients, servers):
        assert http_get(client.namespace, server.ip) == (server.name, client.ip)
    cluster.check_new_pod(new_pod, next(iter(cluster.nodes)), pods)


def check_adopted_pods_are_managed(cluster: MigratingCluster, pods: dict[str, Pod]) -> None:
    """CNI's CHECK, GC and DEL work for pods that Weave Net has attached."""
    node = next(iter(cluster.nodes))
    collected, deleted = pods[f"stranger-{node}"], pods[f"client-{node}"]
    assert f"mtu {MTU}" in cluster.nodes[node].run("ip", "link", "show", "weave")
    assert cluster.cni("CHECK", collected) == ""
    assert cluster.cni("GC", collected) == ""
    listed = cluster.weave(node, "ps")
    assert (f" {collected.ip}/" in listed, f" {deleted.ip}/" in listed) == (False, True)
    cluster.kubectl("delete", "pod", deleted.name)
    eventually(lambda: f" {deleted.ip}/" not in cluster.weave(node, "ps"), "the pod's interface is removed")
