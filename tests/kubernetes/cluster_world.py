"""A Kubernetes test cluster on the local machine: a control plane and three nodes, connected by a bridge.

Each is a `ClusterMachine`. The nodes run the real containerd, kubelet and kube-proxy. The control plane machine holds
the bridge and runs no pods. The cluster changes nothing outside its directory, and has no external connectivity.
"""

import json
import os
import subprocess
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from tests.kubernetes.images import PAUSE, make_images
from tests.kubernetes.releases import Programs
from tests.support.namespace_machine import (
    ClusterMachine,
    eventually,
    make_control_group,
    new_folder,
    remove,
    remove_leftovers,
)

NODES = ("node1", "node2", "node3")
NETWORK = "10.98.0"
HEAD = f"{NETWORK}.100"
"""The control plane's address."""
HEAD6 = "fd00:10:98::100"
API = f"https://{HEAD}:6443"
TOKEN = "only-for-tests"
SERVICES, SERVICES6 = "10.96.0.0/16", "fd00:10:96::/112"
PODS, PODS6 = "10.32.0.0/12", "fd00:10:32::/64"
"""The IPv4 range is weavenet's default."""
NETWORK6 = "fd00:10:98:"
KUBECONFIG = {
    "apiVersion": "v1",
    "kind": "Config",
    "clusters": [{"name": "test", "cluster": {"server": API, "insecure-skip-tls-verify": True}}],
    "users": [{"name": "admin", "user": {"token": TOKEN}}],
    "contexts": [{"name": "test", "context": {"cluster": "test", "user": "admin"}}],
    "current-context": "test",
}
ETCD = "http://127.0.0.1:2379"
CONTAINERD = f"""
version = 2
root = "/var/lib/containerd"
state = "/run/containerd"
[grpc]
address = "/run/containerd/containerd.sock"
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{PAUSE}"
restrict_oom_score_adj = true
"""
DEBIAN_PLUGINS = "/usr/lib/cni"
DEBIAN_CONTAINERD = f"""
[plugins."io.containerd.grpc.v1.cri".cni]
bin_dir = "{DEBIAN_PLUGINS}"
conf_dir = "/etc/cni/net.d"
"""
"""What Debian's package has in `/etc/containerd/config.toml`."""
KUBELET = {
    "apiVersion": "kubelet.config.k8s.io/v1beta1",
    "kind": "KubeletConfiguration",
    "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
    "authorization": {"mode": "AlwaysAllow"},
    "cgroupDriver": "cgroupfs",
    "enforceNodeAllocatable": [],
    "evictionHard": {f"{signal}": "0%" for signal in ("memory.available", "nodefs.available", "imagefs.available")},
    "failSwapOn": False,
    "imageGCHighThresholdPercent": 100,
    "maxPods": 150,
    "nodeStatusUpdateFrequency": "1s",
    "oomScoreAdj": 0,
}


class Cluster:
    """A cluster that starts when it is constructed; `end` tears it down."""

    def __init__(
        self,
        programs: Programs,
        images: Sequence[Path],
        networks: dict[str, dict[str, Any]],
        debian: Sequence[str] = (),
        proxy_mode: str = "",
    ) -> None:
        """Load `images` on each node. `networks` has the CNI configurations of nodes that start with another plugin.

        The nodes in `debian` keep their CNI plugins where Debian's packages do. `proxy_mode` is kube-proxy's mode; it
        defaults to the newest that the release supports.
        """
        self._proxy_mode = {"proxy-mode": proxy_mode} if proxy_mode else {}
        self._debian = debian
        remove_leftovers()
        self.directory, self._lock = new_folder()
        self._search_path = programs.search_path
        self.release = programs.release
        (self.directory / "kubeconfig").write_text(json.dumps(KUBECONFIG))
        (self.directory / "tokens").write_text(f"{TOKEN},admin,admin,system:masters\n")
        key = ("openssl", "genrsa", "-out", f"{self.directory}/service-accounts.key", "2048")
        subprocess.run(key, capture_output=True, check=True)
        make_images(self.directory / "images.tar")
        self.head = self._machine("head")
        self._make_switch()
        self._start_etcd()
        self.start_api_server()
        # A machine is killed when the thread that created it exits, so do not create them in the pool.
        self.nodes = {name: self._machine(name) for name in NODES}
        for name, node in self.nodes.items():
            _connect(node, self.head)
            node.run("cp", "-rT", str(programs.plugins), DEBIAN_PLUGINS if name in debian else "/opt/cni/bin")
            if name in networks:
                (node.folder / "cni" / "20-before.conflist").write_text(json.dumps(networks[name]))
        with ThreadPoolExecutor() as pool:
            nodes = [pool.submit(self._start_node, name, (self.directory / "images.tar", *images)) for name in NODES]
            self.wait_for_api_server()
            self._start_controllers()
            for future in nodes:
                future.result()
        eventually(lambda: len(self.get("nodes")) == len(NODES), "the nodes in the API")
        eventually(lambda: self.get("serviceaccounts"), "the default service account")

    @property
    def pods(self) -> str:
        """Return the pod CIDRs, as they are passed to kube-proxy and weavenet."""
        return self._families(PODS, PODS6)

    def end(self) -> None:
        """Kill all machines, and remove the cluster's directory."""
        for machine in (*self.nodes.values(), self.head):
            machine.die()
        remove(self.directory)
        os.close(self._lock)

    def kubectl(self, *args: str, text: str | None = None, is_sure: bool = True) -> str:
        """Run kubectl, and return its output."""
        return self.head.run(
            "kubectl", "--kubeconfig", f"{self.directory}/kubeconfig", *args, text=text, is_sure=is_sure
        )

    def apply(self, *objects: dict[str, Any]) -> None:
        """Create or change objects."""
        self.kubectl("apply", "-f", "-", text=json.dumps({"apiVersion": "v1", "kind": "List", "items": objects}))

    def get(self, *args: str) -> list[dict[str, Any]]:
        """Return the objects of a kind, or an empty list while the API server is unreachable."""
        stdout = self.kubectl("get", "-o", "json", *args, is_sure=False)
        items: list[dict[str, Any]] = json.loads(stdout)["items"] if stdout else []
        return items

    def is_ready(self, node: str) -> bool:
        """Return whether a node is ready."""
        items = self.get("nodes", f"--field-selector=metadata.name={node}")
        return any(has_condition(item, "Ready") for item in items)

    def wait_for_nodes(self) -> None:
        """Wait until all registered nodes are ready. Pods on the host network may be ready 20 seconds earlier."""
        eventually(lambda: {has_condition(node, "Ready") for node in self.get("nodes")} == {True}, "ready nodes")

    def start_api_server(self) -> None:
        """Start or restart the API server."""
        directory = self.directory
        key = f"{directory}/service-accounts.key"
        options = {
            "advertise-address": HEAD,
            "allow-privileged": "true",
            "authorization-mode": "RBAC",
            "cert-dir": f"{directory}/api",
            "etcd-servers": ETCD,
            "kubelet-preferred-address-types": "InternalIP",
            "service-account-issuer": "https://kubernetes.default",
            "service-account-key-file": key,
            "service-account-signing-key-file": key,
            "service-cluster-ip-range": self._families(SERVICES, SERVICES6),
            "token-auth-file": f"{directory}/tokens",
        }
        self.head.start("kube-apiserver", "kube-apiserver", *_options(options))

    def start_kubelet(self, name: str) -> None:
        """Start or restart a node's kubelet."""
        node = self.nodes[name]
        options = {
            "config": f"{node.folder}/kubelet.json",
            "container-runtime-endpoint": "unix:///run/containerd/containerd.sock",
            "hostname-override": name,
            "kubeconfig": f"{self.directory}/kubeconfig",
            "node-ip": self._families(address_of(name), address6_of(name)),
            "root-dir": "/var/lib/kubelet",
            **self.release.kubelet,
        }
        node.start("kubelet", "kubelet", *_options(options))

    def wait_for_api_server(self) -> None:
        """Wait until the API server is ready."""
        eventually(lambda: self.kubectl("get", "--raw", "/readyz", is_sure=False) == "ok", "the API server")

    def _families(self, ip4: str, ip6: str) -> str:
        """Return the IPv4 value, followed by the IPv6 value if the cluster is dual-stack."""
        return f"{ip4},{ip6}" if self.release.is_dual_stack else ip4

    def _machine(self, name: str) -> ClusterMachine:
        return ClusterMachine(self.directory / name, name, self._search_path)

    def _make_switch(self) -> None:
        self.head.run("ip", "link", "add", "switch", "type", "bridge")
        self.head.run("ip", "address", "add", f"{HEAD}/24", "dev", "switch")
        self.head.run("ip", "address", "add", f"{HEAD6}/64", "dev", "switch", "nodad")
        self.head.run("ip", "link", "set", "switch", "up")

    def _start_etcd(self) -> None:
        peers = "http://127.0.0.1:2380"
        urls = {"listen-client-urls": ETCD, "advertise-client-urls": ETCD, "listen-peer-urls": peers}
        self.head.start("etcd", "etcd", *_options({"data-dir": "/var/lib/etcd", **urls}))

    def _start_controllers(self) -> None:
        """Start the controllers and the scheduler; the API server has written its certificate by now."""
        common = {"kubeconfig": f"{self.directory}/kubeconfig", "leader-elect": "false"}
        accounts = {
            "root-ca-file": f"{self.directory}/api/apiserver.crt",
            "service-account-private-key-file": f"{self.directory}/service-accounts.key",
        }
        self.head.start("controllers", "kube-controller-manager", *_options({**common, **accounts}))
        self.head.start("scheduler", "kube-scheduler", *_options(common))

    def _start_node(self, name: str, images: Sequence[Path]) -> None:
        node = self.nodes[name]
        (node.folder / "containerd.toml").write_text(CONTAINERD + (DEBIAN_CONTAINERD if name in self._debian else ""))
        node.start("containerd", "containerd", "--config", f"{node.folder}/containerd.toml")
        eventually(lambda: node.succeeds("ctr", "version"), f"containerd on {name}")
        for image in images:
            node.run("ctr", "--namespace=k8s.io", "images", "import", str(image))
        group = f"{self.directory.name}-{name}"
        make_control_group(group)
        (node.folder / "kubelet.json").write_text(json.dumps({**KUBELET, "cgroupRoot": f"/{group}"}))
        self.start_kubelet(name)
        common = {"kubeconfig": f"{self.directory}/kubeconfig", "hostname-override": name}
        # Keep kube-proxy from changing conntrack settings, which would affect the whole test machine.
        limits = dict.fromkeys(("max-per-core", "tcp-timeout-established", "tcp-timeout-close-wait"), "0")
        conntrack = {f"conntrack-{name}": value for name, value in limits.items()}
        options = {**common, "cluster-cidr": self.pods, **conntrack, **self.release.kube_proxy, **self._proxy_mode}
        node.start("kube-proxy", "kube-proxy", *_options(options))


def address_of(node: str) -> str:
    """Return a node's address."""
    return f"{NETWORK}.{NODES.index(node) + 1}"


def address6_of(node: str) -> str:
    """Return a node's IPv6 address."""
    return f"{NETWORK6}:{NODES.index(node) + 1}"


def has_condition(resource: dict[str, Any], kind: str) -> bool:
    """Return whether a condition of a node or pod is true."""
    return any(
        condition["type"] == kind and condition["status"] == "True"
        for condition in resource["status"].get("conditions", ())
    )


def _connect(node: ClusterMachine, switch: ClusterMachine) -> None:
    """Connect a node to the bridge with a veth pair."""
    port = f"to-{node.name}"
    ends = ("netns", str(switch.pid), "type", "veth", "peer", "name", "eth0", "netns", str(node.pid))
    subprocess.run(("ip", "link", "add", port, *ends), check=True)
    switch.run("ip", "link", "set", port, "master", "switch", "up")
    node.run("ip", "address", "add", f"{address_of(node.name)}/24", "dev", "eth0")
    node.run("ip", "address", "add", f"{address6_of(node.name)}/64", "dev", "eth0", "nodad")
    node.run("ip", "link", "set", "eth0", "up")
    # The kernel looks for a route to a service's address before kube-proxy's rules translate it.
    node.run("ip", "route", "add", "default", "via", HEAD)
    node.run("ip", "-6", "route", "add", "default", "via", HEAD6)


def _options(values: dict[str, str]) -> tuple[str, ...]:
    return tuple(f"--{name}={value}" for name, value in values.items())
