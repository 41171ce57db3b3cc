"""A stand-in for Weave Net's add-on: its image, its DaemonSet, and the rules that weave-npc would write."""

import hashlib
import io
import json
import shutil
import tarfile
from collections.abc import Mapping
from itertools import product
from pathlib import Path
from typing import Any

from tests.kubernetes.cluster_world import NODES, Cluster, address_of
from tests.kubernetes.pods import Pod

IMAGE = "docker.io/weavenet-test/stand-in:1"
PROGRAMS = ("sh", "cat", "cp", "ln", "ip", "brctl", "unshare")


def make_image(weavenet: Path, file: Path) -> None:
    """Write the image: the base layer of weavenet's, which has Python and iptables, with busybox and the stand-in."""
    here, layer = Path(__file__).parent, io.BytesIO()
    with tarfile.open(fileobj=layer, mode="w") as tar:
        _add(tar, "home/weave/weaver", (here / "weaver.py").read_bytes())
        _add(tar, "home/weave/plugin", (here / "plugin.sh").read_bytes())
        _add(tar, "busybox/busybox", Path(shutil.which("busybox") or "").read_bytes())
        for program in PROGRAMS:
            link = tarfile.TarInfo(f"busybox/{program}")
            link.type, link.linkname = tarfile.SYMTYPE, "busybox"
            tar.addfile(link)
    with tarfile.open(weavenet) as source, tarfile.open(file, "w") as tar:
        (manifest,) = json.load(source.extractfile("manifest.json"))
        config = json.load(source.extractfile(manifest["Config"]))
        config["rootfs"]["diff_ids"][1] = f"sha256:{hashlib.sha256(layer.getvalue()).hexdigest()}"
        config["config"] = {"Env": ["PATH=/busybox:/usr/sbin:/usr/bin"]}
        base = manifest["Layers"][0]
        tar.addfile(source.getmember(base), source.extractfile(base))
        _add(tar, "layer.tar", layer.getvalue())
        _add(tar, "config.json", json.dumps(config).encode())
        entry = {"Config": "config.json", "RepoTags": [IMAGE], "Layers": [base, "layer.tar"]}
        _add(tar, "manifest.json", json.dumps([entry]).encode())


def manifest() -> list[dict[str, Any]]:
    """Return the objects of the add-on, with the selector, port and annotation that kops adds."""
    options = "--port=6783 --http-addr=127.0.0.1:6784 --expect-npc --ipalloc-range=$IPALLOC_RANGE --nickname=$NODE"
    # The shell stays the first process and ignores SIGTERM, as in the real add-on.
    script = (
        f"/home/weave/weaver {options} --name=02:00:00:00:00:0${{NODE#node}} {' '.join(map(address_of, NODES))}; exit"
    )
    paths = {"plugins": "/opt/cni/bin", "networks": "/etc/cni/net.d"}
    router = {
        "name": "weave",
        "image": IMAGE,
        "command": ["sh", "-c", script],
        "env": [{"name": "NODE", "valueFrom": {"fieldRef": {"fieldPath": "spec.nodeName"}}}],
        "readinessProbe": {"httpGet": {"host": "127.0.0.1", "port": 6784, "path": "/status"}, "periodSeconds": 1},
        "ports": [{"name": "metrics", "containerPort": 6782}],
        "securityContext": {"privileged": True},
        "volumeMounts": [{"name": name, "mountPath": path} for name, path in paths.items()],
    }
    npc = {"name": "weave-npc", "image": IMAGE, "command": ["sh", "-c", "trap exit TERM; busybox sleep 1d & wait"]}
    pod = {"containers": [router, npc], "hostNetwork": True, "serviceAccountName": "weave-net"}
    pod["tolerations"] = [{"operator": "Exists"}]
    pod["volumes"] = [{"name": name, "hostPath": {"path": path}} for name, path in paths.items()]
    pod["imagePullSecrets"] = [{"name": "registry"}]
    labels = {"name": "weave-net", "role.kubernetes.io/networking": "1"}
    metadata = {
        "name": "weave-net",
        "namespace": "kube-system",
        "labels": {"addon.kops.k8s.io/name": "networking.weave"},
    }
    template = {"metadata": {"labels": labels, "annotations": {"prometheus.io/scrape": "true"}}, "spec": pod}
    spec = {"selector": {"matchLabels": labels}, "template": template}
    return [
        {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": metadata},
        {"apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": metadata, "spec": spec},
    ]


def list_peers(cluster: Cluster) -> None:
    """Create the ConfigMap in which the add-on lists its peers."""
    peers = [{"PeerName": f"02:00:00:00:00:0{node[-1]}", "NodeName": node} for node in NODES]
    annotations = {"kube-peers.weave.works/peers": json.dumps({"Peers": peers})}
    metadata = {"name": "weave-net", "namespace": "kube-system", "annotations": annotations}
    cluster.kubectl(
        "create", "-f", "-", text=json.dumps({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata})
    )


def enforce_policies(cluster: Cluster, pods: Mapping[str, Pod]) -> None:
    """Deny the probe matrix's pairs where weave-npc would: ingress at the receiver's node, egress at the sender's."""
    for source, target in product(pods.values(), repeat=2):
        roles = (source.name.partition("-")[0], target.name.partition("-")[0])
        if node := {("stranger", "server"): target.node, ("client", "stranger"): source.node}.get(roles):
            rule = ("WEAVE-NPC", "-s", source.ip, "-d", target.ip, "-j", "DROP")
            cluster.nodes[node].run("iptables-legacy", "-w", "-I", *rule)


def _add(tar: tarfile.TarFile, name: str, data: bytes) -> None:
    member = tarfile.TarInfo(name)
    member.size, member.mode = len(data), 0o755
    tar.addfile(member, io.BytesIO(data))
