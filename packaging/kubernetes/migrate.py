#!/usr/bin/env python3
"""Replaces the Weave Net add-on of a Kubernetes cluster by weavenet, without restarting pods.

It needs only Python 3.8 and kubectl, and uses kubectl's current context. Every command can be interrupted and repeated.
See docs/how-to/kubernetes-move.md.
"""

from __future__ import annotations

import argparse
import copy
import json
import shlex
import subprocess
import sys
import time
import uuid
from pathlib import Path
from typing import Any

Json = Any  # an object of the Kubernetes API

NAMESPACE = "kube-system"
NAME, OLD, GATEWAY, MIGRATION = "weave-net", "weave-net-old", "weave-net-gateway", "weave-net-migration"
PHASE, GATEWAY_LABEL, ERROR = "weavenet/migration", "weavenet/gateway", "weavenet/migration-error"
"""The agent's side of these is in adapters/agent/kubernetes/migration/cluster.py."""
PENDING, REQUESTED, DONE = "pending", "requested", "done"
CARRIED_OVER = (
    *("WEAVE_PASSWORD", "IPALLOC_RANGE", "NO_MASQ_LOCAL", "WEAVE_NO_FASTDP", "CONN_LIMIT", "EXTRA_ARGS"),
    *("WEAVE_METRICS_ADDR", "WEAVE_STATUS_ADDR"),
)
DEFAULT_RANGE, MTU_MAX = "10.32.0.0/12", 65_485
GATEWAY_DIRECTORY = "/var/lib/weave/weave-net/gateway"
POLL_S = 1.0


class Failure(Exception):
    """The command cannot continue; the text says why and what to do."""


def main() -> int:
    """Run a command; return the exit status."""
    parser = argparse.ArgumentParser(description=__doc__)
    commands = parser.add_subparsers(dest="command", required=True)
    command = commands.add_parser("move", help="migrate nodes one after the other; the first call installs weavenet")
    command.add_argument("nodes", nargs="*", metavar="NODE")
    command.add_argument("--all", action="store_true", help="migrate all remaining nodes")
    manifest = str(Path(__file__).with_name("weavenet.yaml"))
    command.add_argument("--manifest", default=manifest, help="weavenet's manifest (the one beside this script)")
    command.add_argument("--timeout", type=float, default=600, metavar="SECONDS", help="for each node (600)")
    commands.add_parser("status", help="show the phase of each node")
    command = commands.add_parser("finish", help="remove what is left of Weave Net once all nodes are migrated")
    command.add_argument("--dead", nargs="+", default=[], metavar="NODE", help="deleted nodes that will not return")
    commands.add_parser("abort", help="restore Weave Net's DaemonSet, as long as no node has been migrated")
    args = parser.parse_args()
    try:
        if args.command == "move":
            if args.all == bool(args.nodes):
                parser.error("name the nodes to migrate, or pass --all")
            move(args.nodes, args.manifest, args.timeout)
        elif args.command == "finish":
            finish(args.dead)
        else:
            {"status": status, "abort": abort}[args.command]()
    except Failure as failure:
        print(f"migrate.py: {failure}", file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        print("migrate.py: interrupted; a requested node continues by itself, see 'migrate.py status'", file=sys.stderr)
        return 130
    return 0


# Commands.


def move(names: list[str], manifest: str, timeout_s: float) -> None:
    """Migrate the named nodes, or all."""
    unknown = sorted(set(names) - set(nodes()))
    if unknown:
        raise Failure(f"there is no node {', '.join(unknown)}")
    record = get("configmap", MIGRATION) or begin()
    if not record["data"].get("installed"):
        install(record["data"], manifest)
    for name in names or remaining():
        move_node(name, timeout_s)
    left = remaining()
    print(f"Still on Weave Net: {', '.join(left)}" if left else "All nodes are migrated; run 'migrate.py finish'")


def status() -> None:
    """Print the phase of each node."""
    if get("configmap", MIGRATION) is None:
        print("No migration is in progress")
        return
    for name, node in nodes().items():
        gateway = "gateway" if GATEWAY_LABEL in node["metadata"]["labels"] else ""
        print(f"{name:24} {phase_of(node) or 'joined':10} {gateway:8} {error_of(node)}".rstrip())


def finish(dead: list[str]) -> None:
    """Take over the remaining address ranges, and leave only the ordinary manifest."""
    record = get("configmap", MIGRATION)
    if record is None:
        print("No migration is in progress")
        return
    if remaining():
        raise Failure(f"not migrated yet: {', '.join(remaining())}; run 'migrate.py move --all', or delete dead nodes")
    if get("daemonset", GATEWAY) is not None:
        agents = pods_by_node(NAME)
        first = [name for name, node in nodes().items() if GATEWAY_LABEL in node["metadata"]["labels"]]
        agent = next((agents[name] for name in (*first, *sorted(agents)) if name in agents), None)
        if agent is None:
            raise Failure("no agent of weavenet is running")
        kubectl("exec", agent, "--", "weave", "import", "--finish", *(("--dead", *dead) if dead else ()))
    # A node that joins later must not divide the range anew.
    key = "divided-among." + record["data"]["range"].replace("/", "_")
    kubectl("patch", "configmap", NAME, "-p", json.dumps({"data": {key: "weave-net"}}))
    kubectl("annotate", "configmap", NAME, "kube-peers.weave.works/peers-")
    kubectl("delete", "daemonset", OLD, "--ignore-not-found")
    remove_migration()
    print("The migration is finished. Keep these variables in your manifest when you apply it again:")
    for variable in json.loads(record["data"]["variables"]):
        print(f"  - {json.dumps(variable)}")


def abort() -> None:
    """Undo `install`."""
    record = get("configmap", MIGRATION)
    if record is None:
        raise Failure("no migration is in progress")
    gone = [name for name, node in nodes().items() if phase_of(node) not in ("", PENDING)]
    if gone or record["data"].get("moved"):
        raise Failure("a node has been migrated, or is being migrated, so the only way is forward: 'migrate.py move'")
    kubectl("patch", "configmap", MIGRATION, "-p", json.dumps({"data": {"installed": None}}))
    original, current = json.loads(record["data"]["daemonset"]), get("daemonset", NAME)
    if current is not None and not is_weave_net(current):
        kubectl("delete", "daemonset", NAME, "--cascade=foreground")
    rename_daemon_set(OLD, NAME, original)
    if json.loads(record["data"]["role"]):
        kubectl("patch", "clusterrole", NAME, "--type=merge", "-p", record["data"]["role"])
    remove_migration()
    print("Weave Net's DaemonSet is restored")


# Installation.


def begin() -> Json:
    """Check the cluster, and record everything that later steps need of Weave Net's DaemonSet."""
    old = get("daemonset", NAME)
    if old is None or not is_weave_net(old):
        raise Failure(f"this cluster has no DaemonSet {NAMESPACE}/{NAME} that runs Weave Net")
    router, containers = container_of(old), old["spec"]["template"]["spec"]["containers"]
    if old["spec"]["selector"] != {"matchLabels": {"name": NAME}} or router.get("envFrom") or router.get("args"):
        raise Failure("Weave Net's DaemonSet must select name=weave-net, and be configured by 'env' alone")
    env = {variable["name"]: variable for variable in router.get("env", ())}
    has_npc = any("npc" in item["name"] for item in containers) and env.get("EXPECT_NPC", {}).get("value") != "0"
    if not has_npc and kubectl("get", "networkpolicies", "--all-namespaces", "-o", "name"):
        raise Failure(
            "Weave Net does not enforce this cluster's network policies, but weavenet would; delete them first"
        )
    running = pods_by_node(NAME, "--field-selector=status.phase=Running")
    if not running:
        raise Failure("no pod of Weave Net is running")
    script = 'cat /sys/class/net/weave/mtu; echo "$IPALLOC_RANGE"'
    mtu, *given = kubectl("exec", min(running.values()), "-c", router["name"], "--", "sh", "-c", script).split()
    variables = [env[name] for name in CARRIED_OVER if name in env]
    variables.append({"name": "WEAVE_MTU", "value": str(min(int(mtu), MTU_MAX))})
    annotations = {key: value for key, value in old["metadata"].get("annotations", {}).items() if "kubectl" in key}
    original = resource("apps/v1", "DaemonSet", NAME, spec=old["spec"])
    original["metadata"].update(labels=old["metadata"].get("labels", {}), annotations=annotations)
    role = get("clusterrole", NAME)
    data = {"id": str(uuid.uuid4()), "range": given[0] if given else DEFAULT_RANGE, "variables": json.dumps(variables)}
    data.update(daemonset=json.dumps(original), role=json.dumps({"rules": role["rules"]} if role else {}))
    record = resource("v1", "ConfigMap", MIGRATION, data=data)
    kubectl("create", "-f", "-", text=json.dumps(record))
    return record


def install(data: dict[str, str], manifest: str) -> None:
    """Move Weave Net's pods to a DaemonSet of another name, and apply the manifest. Its agents wait for their turn."""
    print("Installing weavenet beside Weave Net", flush=True)
    objects, original = read_manifest(manifest), json.loads(data["daemonset"])
    ours = next((obj for obj in objects if obj["kind"] == "DaemonSet" and obj["metadata"]["name"] == NAME), None)
    if ours is None or not any(var["name"] == "WEAVE_MIGRATION" for var in container_of(ours).get("env", ())):
        raise Failure(f"{manifest} is not the manifest of weavenet 0.7.0 or later")
    unchanged = as_list(objects)
    carry_over(container_of(ours), json.loads(data["variables"]))
    kubectl("apply", "-f", "-", text=as_list(permissions(original["spec"]["template"]["spec"]["serviceAccountName"])))
    current = get("daemonset", NAME)
    if get("daemonset", OLD) is None or (current is not None and is_weave_net(current)):
        rename_daemon_set(NAME, OLD, restricted(original))
    kubectl("apply", "-f", "-", text=as_list(objects))
    # So a later 'kubectl apply' of the same manifest keeps the variables that it does not mention.
    kubectl("apply", "set-last-applied", "-f", "-", text=unchanged)
    kubectl("patch", "configmap", MIGRATION, "-p", json.dumps({"data": {"installed": "true"}}))


def read_manifest(path: str) -> list[Json]:
    """Return the objects of a manifest. kubectl prints one JSON document for each."""
    text, objects = kubectl("create", "--dry-run=client", "-o", "json", "-f", path).strip(), []
    while text:
        document, end = json.JSONDecoder().raw_decode(text)
        objects += document.get("items", [document])
        text = text[end:].lstrip()
    return objects


def carry_over(container: Json, variables: list[Json]) -> None:
    """Give weavenet's container the settings of Weave Net, including those that were left at their defaults."""
    replaced = {"IPALLOC_RANGE", "WEAVE_PASSWORD", "WEAVE_OLD_PASSWORD", *(var["name"] for var in variables)}
    container["env"] = [*(var for var in container["env"] if var["name"] not in replaced), *variables]


def rename_daemon_set(before: str, after: str, daemon_set: Json) -> None:
    """Replace a DaemonSet by one that adopts its running pods."""
    if get("daemonset", before) is not None:
        revisions = kubectl("get", "controllerrevisions", "-l", f"name={before}", "-o", "name").split()
        kubectl("delete", "daemonset", before, "--cascade=orphan")
        # Otherwise the next DaemonSet of that name could be rolled back to them.
        if revisions:
            kubectl("delete", "--ignore-not-found", *revisions)
    if get("daemonset", after) is None:
        kubectl("label", "pods", "-l", f"name={before}", f"name={after}", "--overwrite")
        known = sorted(set(pods_by_node(after)) & set(nodes()))
        kubectl("label", "nodes", *known, f"{PHASE}={PENDING}", "--overwrite")
        kubectl("create", "-f", "-", text=json.dumps(daemon_set))


def restricted(original: Json) -> Json:
    """Return Weave Net's DaemonSet under its temporary name, for the nodes that have not been migrated."""
    spec = copy.deepcopy(original["spec"])
    spec.update(selector={"matchLabels": {"name": OLD}}, updateStrategy={"type": "OnDelete"})
    spec["template"]["metadata"]["labels"]["name"] = OLD
    affinity = spec["template"]["spec"].setdefault("affinity", {}).setdefault("nodeAffinity", {})
    required = affinity.setdefault("requiredDuringSchedulingIgnoredDuringExecution", {"nodeSelectorTerms": [{}]})
    for term in required["nodeSelectorTerms"]:
        term.setdefault("matchExpressions", []).append({"key": PHASE, "operator": "In", "values": [PENDING, REQUESTED]})
    return resource("apps/v1", "DaemonSet", OLD, spec=spec)


def permissions(old_account: str) -> list[Json]:
    """Return what Weave Net needs once its ClusterRole is replaced, and what agents need to label their nodes."""
    rbac = "rbac.authorization.k8s.io"
    rules = [
        {"apiGroups": [""], "resources": ["pods", "namespaces", "nodes"], "verbs": ["get", "list", "watch"]},
        {"apiGroups": ["networking.k8s.io"], "resources": ["networkpolicies"], "verbs": ["get", "list", "watch"]},
        {"apiGroups": [""], "resources": ["nodes/status"], "verbs": ["patch", "update"]},
        {"apiGroups": [""], "resources": ["nodes"], "verbs": ["patch"]},
    ]
    subjects = [
        {"kind": "ServiceAccount", "name": name, "namespace": NAMESPACE} for name in sorted({NAME, old_account})
    ]
    role = {"apiGroup": rbac, "kind": "ClusterRole", "name": MIGRATION}
    return [
        resource(f"{rbac}/v1", "ClusterRole", MIGRATION, rules=rules),
        resource(f"{rbac}/v1", "ClusterRoleBinding", MIGRATION, roleRef=role, subjects=subjects),
    ]


def gateway(data: dict[str, str], peers: list[str]) -> Json:
    """Return the DaemonSet of the migration gateway: a router of Weave Net in an empty network namespace."""
    original = json.loads(data["daemonset"])
    router, old_pod = container_of(original), original["spec"]["template"]["spec"]
    name = "02:" + uuid.UUID(data["id"]).bytes[:5].hex(":")
    options = [f"--name={name}", "--nickname=weavenet-gateway", "--port=6793", "--conn-limit=0", "--no-fastdp"]
    options += ["--no-dns", "--docker-api=", "--http-addr=/gateway/api.sock", "--db-prefix=/weavedb/gateway"]
    options += [f"--ipalloc-range={data['range']}", "--ipalloc-init=observer"]
    password = [var for var in router.get("env", ()) if var["name"] == "WEAVE_PASSWORD"]
    container = {
        "name": "gateway",
        "image": router["image"],
        "imagePullPolicy": "IfNotPresent",
        "command": ["unshare", "-n", "/home/weave/weaver", *options, *peers],
        "env": [*password, {"name": "CHECKPOINT_DISABLE", "value": "1"}],
        "securityContext": {"privileged": True},
        "volumeMounts": [{"name": "socket", "mountPath": "/gateway"}, {"name": "db", "mountPath": "/weavedb"}],
    }
    socket = {"name": "socket", "hostPath": {"path": GATEWAY_DIRECTORY, "type": "DirectoryOrCreate"}}
    pod = {key: old_pod[key] for key in ("imagePullSecrets", "priorityClassName") if key in old_pod}
    pod.update(containers=[container], volumes=[socket, {"name": "db", "emptyDir": {}}], hostNetwork=True)
    pod.update(nodeSelector={GATEWAY_LABEL: "true"}, tolerations=[{"operator": "Exists"}])
    pod.update(automountServiceAccountToken=False, terminationGracePeriodSeconds=5)
    template = {"metadata": {"labels": {"name": GATEWAY}}, "spec": pod}
    spec = {"selector": {"matchLabels": {"name": GATEWAY}}, "template": template}
    return resource("apps/v1", "DaemonSet", GATEWAY, spec=spec)


def remove_migration() -> None:
    """Remove the objects and labels of a migration. The ConfigMap goes last, so that this can be repeated."""
    kubectl("delete", "daemonset", GATEWAY, "--ignore-not-found", "--cascade=foreground")
    kubectl("delete", "clusterrolebinding,clusterrole", MIGRATION, "--ignore-not-found")
    kubectl("label", "nodes", "--all", f"{PHASE}-", f"{GATEWAY_LABEL}-")
    kubectl("annotate", "nodes", "--all", f"{ERROR}-")
    kubectl("delete", "configmap", MIGRATION)


# One node.


def move_node(name: str, timeout_s: float) -> None:
    """Ask a node's agent to take over, and wait for the result."""
    known = nodes()
    if name not in known or phase_of(known[name]) in ("", DONE):
        print(f"{name}: nothing to migrate")
        return
    if phase_of(known[name]) == PENDING:
        if not any(
            cond["type"] == "Ready" and cond["status"] == "True" for cond in known[name]["status"]["conditions"]
        ):
            raise Failure(f"{name} is not ready, and remains on Weave Net")
        ensure_gateway(name, known)
        change = {"labels": {PHASE: REQUESTED}, "annotations": {ERROR: None}}
        kubectl("patch", "node", name, "-p", json.dumps({"metadata": change}))
    print(f"{name}: migrating", flush=True)
    until_s = time.monotonic() + timeout_s
    while (node := get("node", name)) is not None and phase_of(node) not in (PENDING, DONE):
        if time.monotonic() > until_s:
            agent = pods_by_node(NAME).get(name, "ds/weave-net")
            raise Failure(
                f"{name} is still in the phase '{phase_of(node)}', and continues once its agent can; see "
                f"'kubectl -n {NAMESPACE} describe pod {agent}', and the log of that pod"
            )
        time.sleep(POLL_S)
    if node is not None and phase_of(node) == PENDING:
        raise Failure(f"{name} remains on Weave Net: {error_of(node)}")
    if node is not None:
        kubectl("patch", "configmap", MIGRATION, "-p", json.dumps({"data": {"moved": "true"}}))
    print(f"{name}: {'deleted' if node is None else 'migrated'}", flush=True)


def ensure_gateway(name: str, known: dict[str, Json]) -> None:
    """Start the gateway on this node, unless a node that has left Weave Net runs it."""
    holders = {other: phase_of(node) for other, node in known.items() if GATEWAY_LABEL in node["metadata"]["labels"]}
    for other, phase in holders.items():
        if phase == DONE:
            return
        if phase != PENDING:
            raise Failure(f"the first node, {other}, is still being migrated; run 'migrate.py move {other}'")
    kubectl("delete", "daemonset", GATEWAY, "--ignore-not-found", "--cascade=foreground")
    kubectl("label", "nodes", "-l", GATEWAY_LABEL, f"{GATEWAY_LABEL}-")
    others = [node for other, node in known.items() if other != name and phase_of(node) == PENDING]
    peers = [f"{address}:6783" for address in map(address_of, others) if address]
    kubectl("create", "-f", "-", text=json.dumps(gateway(get("configmap", MIGRATION)["data"], peers)))
    kubectl("label", "node", name, f"{GATEWAY_LABEL}=true")


# The API server.


def kubectl(*args: str, text: str = "") -> str:
    """Run kubectl, and return its output."""
    command = ("kubectl", f"--namespace={NAMESPACE}", *args)
    try:
        result = subprocess.run(command, input=text, capture_output=True, text=True, check=False)
    except OSError as error:
        raise Failure(f"cannot run kubectl: {error.strerror}") from error
    if result.returncode:
        raise Failure(f"{shlex.join(command)}: {result.stderr.strip()}")
    return result.stdout


def get(kind: str, name: str) -> Json:
    """Return an object; None if there is none."""
    return json.loads(kubectl("get", kind, name, "--ignore-not-found", "-o", "json") or "null")


def nodes() -> dict[str, Json]:
    """Return all nodes by name."""
    return {node["metadata"]["name"]: node for node in json.loads(kubectl("get", "nodes", "-o", "json"))["items"]}


def remaining() -> list[str]:
    """Return the nodes that have not been migrated, beginning with those that are under way."""
    phases = {name: phase_of(node) for name, node in nodes().items() if phase_of(node) not in ("", DONE)}
    return sorted(phases, key=lambda name: (phases[name] == PENDING, name))


def pods_by_node(daemon_set: str, *options: str) -> dict[str, str]:
    """Return the names of a DaemonSet's pods."""
    pods = json.loads(kubectl("get", "pods", "-l", f"name={daemon_set}", "-o", "json", *options))["items"]
    return {pod["spec"]["nodeName"]: pod["metadata"]["name"] for pod in pods if "nodeName" in pod["spec"]}


def phase_of(node: Json) -> str:
    """Return a node's phase; empty if it has never run Weave Net."""
    return str(node["metadata"]["labels"].get(PHASE, ""))


def error_of(node: Json) -> str:
    """Return why the last attempt has failed."""
    return str(node["metadata"].get("annotations", {}).get(ERROR, ""))


def address_of(node: Json) -> str:
    """Return the IPv4 address at which Weave Net dials a node; empty if it has none."""
    addresses = {
        entry["type"]: entry["address"] for entry in node["status"].get("addresses", ()) if ":" not in entry["address"]
    }
    return str(addresses.get("InternalIP") or addresses.get("ExternalIP") or "")


def container_of(daemon_set: Json) -> Json:
    """Return the container of the router or the agent."""
    containers = daemon_set["spec"]["template"]["spec"]["containers"]
    return next((item for item in containers if item["name"] == "weave"), containers[0])


def is_weave_net(daemon_set: Json) -> bool:
    """Return whether a DaemonSet runs Weave Net, and not weavenet."""
    container = container_of(daemon_set)
    return "--kubernetes" not in (*container.get("command", ()), *container.get("args", ()))


def resource(version: str, kind: str, name: str, **fields: Json) -> Json:
    """Return an object for kubectl."""
    return {"apiVersion": version, "kind": kind, "metadata": {"name": name}, **fields}


def as_list(objects: list[Json]) -> str:
    """Return objects as one document for kubectl."""
    return json.dumps({"apiVersion": "v1", "kind": "List", "items": objects})


if __name__ == "__main__":
    sys.exit(main())
