#!/usr/bin/env python3
"""Replaces the Weave Net add-on of a Kubernetes cluster by weavenet, without restarting pods.

It needs only Python 3.8 and kubectl, and uses kubectl's current context. Every command can be interrupted and repeated.
See docs/how-to/kubernetes-move.md.
"""

from __future__ import annotations

import argparse
import base64
import copy
import itertools
import json
import os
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
INSTALLED = "weavenet-installed"
"""The ConfigMap that only weavenet's manifest has; see adapters/agent/kubernetes/uninstall.py."""
FINISHED = "migration-finished"
"""A key of the ConfigMap `NAME`."""
PHASE, GATEWAY_LABEL, ERROR = "weavenet/migration", "weavenet/gateway", "weavenet/migration-error"
"""The agent's side of these is in adapters/agent/migration/kubernetes/cluster.py."""
PENDING, REQUESTED, DONE = "pending", "requested", "done"
CARRIED_OVER = (
    *("IPALLOC_RANGE", "NO_MASQ_LOCAL", "WEAVE_NO_FASTDP", "CONN_LIMIT", "EXTRA_ARGS"),
    *("WEAVE_METRICS_ADDR", "WEAVE_STATUS_ADDR"),
)
SECRET = "weave-passwd"
GENERATED = "weavenet-generated"
"""The manifest's empty Secret. A migrated cluster generates no password, so it stays empty."""
PASSWORD_KEYS = {"WEAVE_PASSWORD": "weave-passwd", "WEAVE_OLD_PASSWORD": "weave-old-passwd"}
REQUIRED_PASSWORD = {"name": "WEAVE_PASSWORD", "valueFrom": {"secretKeyRef": {"name": SECRET, "key": SECRET}}}
"""Unlike the manifest's reference it is not optional, so a lost Secret cannot turn encryption off."""
MANAGERS = {
    "argoproj.io/": "Argo CD",
    "fluxcd.io/": "Flux",
    "helm.sh/": "Helm",
    "kops.k8s.io/": "kops",
    "addonmanager.kubernetes.io/": "the add-on manager",
}
"""Tools that would restore Weave Net, by a part of their labels and annotations."""
START_FAILURES = (
    *("ErrImagePull", "ImagePullBackOff", "ErrImageNeverPull", "InvalidImageName"),
    *("CreateContainerConfigError", "CrashLoopBackOff"),
)
"""The reasons of a waiting container that is unlikely to start."""
DEFAULT_MANIFEST = str(Path(__file__).with_name("weavenet.yaml"))
DEFAULT_RANGE, MTU_MAX, METRICS_PORT = "10.32.0.0/12", 65_485, 6782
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
    command.add_argument("--manifest", help="weavenet's manifest (the last one used, or the one beside this script)")
    command.add_argument("--dry-run", action="store_true", help="check the cluster and print the plan; change nothing")
    command.add_argument("--timeout", type=float, default=600, metavar="SECONDS", help="for each node (600)")
    commands.add_parser("status", help="show the phase of each node")
    command = commands.add_parser("finish", help="remove what is left of Weave Net once all nodes are migrated")
    command.add_argument("--dead", nargs="+", default=[], metavar="NODE", help="deleted nodes that will not return")
    output = "where to write the cluster's complete manifest (weavenet-cluster.yaml)"
    command.add_argument("--output", type=Path, default=Path("weavenet-cluster.yaml"), metavar="FILE", help=output)
    commands.add_parser("abort", help="restore Weave Net's DaemonSet, as long as no node has been migrated")
    args = parser.parse_args()
    try:
        if args.command == "move":
            if args.all == bool(args.nodes):
                parser.error("name the nodes to migrate, or pass --all")
            move(args.nodes, args.manifest, args.timeout, is_dry_run=args.dry_run)
        elif args.command == "finish":
            finish(args.dead, args.output)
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


def move(names: list[str], manifest: str | None, timeout_s: float, *, is_dry_run: bool) -> None:
    """Migrate the named nodes, or all."""
    unknown = sorted(set(names) - set(nodes()))
    if unknown:
        raise Failure(f"there is no node {', '.join(unknown)}")
    record = get("configmap", MIGRATION)
    data = record["data"] if record else survey()
    objects = objects_to_apply(data, manifest)
    if is_dry_run:
        preview(data, objects, names or (remaining() if data.get("installed") else sorted(old_nodes())))
        return
    if record is None:
        kubectl("create", "-f", "-", text=json.dumps(resource("v1", "ConfigMap", MIGRATION, data=data)))
    if objects:
        source = {} if manifest is None else {"manifest-given": "true"}
        save({"manifest": json.dumps(objects), "applied": "false", **source})
        install(data, objects)
    for name in names or remaining():
        move_node(name, timeout_s)
    left = remaining()
    print(f"Still on Weave Net: {', '.join(left)}" if left else "All nodes are migrated; run 'migrate.py finish'")


def status() -> None:
    """Print the phase of each node."""
    record = get("configmap", MIGRATION)
    if record is None:
        report_no_migration()
        return
    for name, node in nodes().items():
        gateway = "gateway" if GATEWAY_LABEL in node["metadata"]["labels"] else ""
        print(f"{name:24} {phase_of(node) or 'joined':10} {gateway:8} {error_of(node)}".rstrip(), flush=True)
    if not record["data"].get("installed"):
        raise Failure("the installation or 'abort' was interrupted; run 'migrate.py move' or 'migrate.py abort' again")
    our_daemon_set()


def finish(dead: list[str], output: Path) -> None:
    """Take over the remaining address ranges, and leave only the ordinary manifest."""
    record = get("configmap", MIGRATION)
    if record is None:
        report_no_migration()
        return
    daemon_set = our_daemon_set()
    if remaining():
        raise Failure(f"not migrated yet: {', '.join(remaining())}; run 'migrate.py move --all', or delete dead nodes")
    additions = complete(container_of(daemon_set))
    output = write_manifest(daemon_set, output)
    if get("daemonset", GATEWAY) is not None:
        agents = pods_by_node(NAME)
        first = [name for name, node in nodes().items() if GATEWAY_LABEL in node["metadata"]["labels"]]
        agent = next((name_of(agents[name]) for name in (*first, *sorted(agents)) if name in agents), None)
        if agent is None:
            raise Failure("no agent of weavenet is running")
        kubectl("exec", agent, "--", "weave", "import", "--finish", *(("--dead", *dead) if dead else ()))
    # A node that joins later must not divide the range again.
    key = "divided-among." + record["data"]["range"].replace("/", "_")
    kubectl("patch", "configmap", NAME, "-p", json.dumps({"data": {key: "weave-net", FINISHED: "true"}}))
    kubectl("annotate", "configmap", NAME, "kube-peers.weave.works/peers-")
    kubectl("delete", "daemonset", OLD, "--ignore-not-found")
    remove_migration()
    print(
        f"The migration is finished. {output} is this cluster's manifest from now on: apply it, or keep it in Git.\n"
        "Never delete or apply Weave Net's manifest or chart again: its objects have the same names as weavenet's."
    )
    if additions:
        print(f"Applying {output} adds {' and '.join(additions)} to the DaemonSet, which restarts the agents.")


def abort() -> None:
    """Undo `install`."""
    record = get("configmap", MIGRATION)
    if record is None:
        report_no_migration()
        raise Failure("there is nothing to abort")
    if not record["data"].get("moved"):
        withdraw_requests()
    refuse_if_moved(record["data"])
    save({"installed": None})
    original, current = json.loads(record["data"]["daemonset"]), get("daemonset", NAME)
    # While `OLD` has the original pods, a DaemonSet of Weave Net under this name is a second copy.
    if current is not None and (not is_weave_net(current) or get("daemonset", OLD) is not None):
        kubectl("delete", "daemonset", NAME, "--cascade=foreground")
    refuse_if_moved(record["data"])
    rename_daemon_set(OLD, NAME, original)
    if json.loads(record["data"]["role"]):
        kubectl("patch", "clusterrole", NAME, "--type=merge", "-p", record["data"]["role"])
    kubectl("delete", "configmap", INSTALLED, "--ignore-not-found")
    kubectl("delete", "secret", GENERATED, "--ignore-not-found")
    if record["data"].get("secret-created"):
        kubectl("delete", "secret", SECRET, "--ignore-not-found")
    remove_migration()
    print("Weave Net's DaemonSet is restored")


# Checks, which change nothing.


def survey() -> dict[str, str]:
    """Check the cluster, and return everything that later steps need of Weave Net's DaemonSet."""
    old = migratable_daemon_set()
    router = container_of(old)
    env = {variable["name"]: variable for variable in router.get("env", ())}
    running = pods_by_node(NAME, "--field-selector=status.phase=Running")
    if not running:
        raise Failure("no pod of Weave Net is running")
    script = 'cat /sys/class/net/weave/mtu; echo "$IPALLOC_RANGE"'
    pod = min(map(name_of, running.values()))
    mtu, *given = kubectl("exec", pod, "-c", router["name"], "--", "sh", "-c", script).split()
    env.setdefault("IPALLOC_RANGE", {"name": "IPALLOC_RANGE", "value": given[0] if given else DEFAULT_RANGE})
    variables = [*password_variables(router), *(env[name] for name in CARRIED_OVER if name in env)]
    variables.append({"name": "WEAVE_MTU", "value": str(min(int(mtu), MTU_MAX))})
    labels, annotations = (old["metadata"].get(key, {}) for key in ("labels", "annotations"))
    annotations.pop("deprecated.daemonset.template.generation", None)
    for part, tool in MANAGERS.items():
        if any(part in key for key in (*labels, *annotations)):
            warn(f"{tool} manages Weave Net's DaemonSet. It must never apply or delete Weave Net's objects again")
    original = resource("apps/v1", "DaemonSet", NAME, spec=old["spec"])
    original["metadata"].update(labels=labels, annotations=annotations)
    role = get("clusterrole", NAME)
    data = {"id": str(uuid.uuid4()), "range": given[0] if given else DEFAULT_RANGE, "variables": json.dumps(variables)}
    data.update(daemonset=json.dumps(original), role=json.dumps({"rules": role["rules"]} if role else {}))
    return data


def migratable_daemon_set() -> Json:
    """Return Weave Net's DaemonSet, unless it cannot be migrated."""
    refuse_if_replaced_after_finish()
    old = get("daemonset", NAME)
    if old is None:
        raise Failure(f"this cluster has no DaemonSet {NAMESPACE}/{NAME} that runs Weave Net")
    router, containers = container_of(old), old["spec"]["template"]["spec"]["containers"]
    if "--kubernetes" in command_of(router):
        raise Failure(
            f"the DaemonSet {NAMESPACE}/{NAME} already runs weavenet. If its manifest was applied over Weave Net's, "
            f"first run 'kubectl -n {NAMESPACE} rollout undo daemonset/{NAME}'"
        )
    if old["spec"]["selector"].get("matchLabels", {}).get("name") != NAME:
        raise Failure(f"the selector of Weave Net's DaemonSet must include the label name={NAME}")
    if router.get("envFrom") or router.get("args"):
        raise Failure("Weave Net's container has 'envFrom' or 'args'; configure it by 'env' alone, as with EXTRA_ARGS")
    has_npc = (
        any("npc" in item["name"] for item in containers) and variable_of(router, "EXPECT_NPC").get("value") != "0"
    )
    if not has_npc and kubectl("get", "networkpolicies", "--all-namespaces", "-o", "name"):
        raise Failure(
            "Weave Net does not enforce this cluster's network policies, but weavenet would; delete them first"
        )
    return old


def password_variables(router: Json) -> list[Json]:
    """Return the variable through which the agents get Weave Net's password; none if it has no password."""
    password = password_of(router)
    if password is None:
        return [variable_of(router, "WEAVE_PASSWORD")]
    if (get("secret", SECRET) or {}).get("data", {}).get(SECRET, password) != password:
        raise Failure(
            f"the agents would read a password from the Secret {SECRET} that Weave Net does not use; delete that Secret"
        )
    return [REQUIRED_PASSWORD] if password else []


def password_of(router: Json) -> str | None:
    """Return Weave Net's password in Base64; empty if it has none, and None if it cannot be read here."""
    variable = variable_of(router, "WEAVE_PASSWORD")
    if "valueFrom" not in variable:
        value = variable.get("value", "")
        # Kubernetes expands $(NAME) and $$.
        return None if "$(" in value or "$$" in value else base64.b64encode(value.encode()).decode()
    source = variable["valueFrom"].get("secretKeyRef")
    if source is None:
        return None
    stored: dict[str, str] = (get("secret", source["name"]) or {}).get("data", {})
    return stored.get(source["key"], "" if source.get("optional") else None)


def objects_to_apply(data: dict[str, str], path: str | None) -> list[Json]:
    """Return the objects of weavenet's manifest; none if they are in place.

    The file beside this script counts only until the first node is migrated, and only if no other one was given.
    """
    recorded: list[Json] = json.loads(data.get("manifest", "[]"))
    current = get("daemonset", NAME)
    is_in_place = data.get("installed") and data.get("applied") != "false" and current and not is_weave_net(current)
    follows_default = not data.get("manifest-given") and not has_moved(data) if recorded else not is_in_place
    objects = read_manifest(path or DEFAULT_MANIFEST) if path or follows_default else recorded
    return [] if is_in_place and objects == recorded else objects


def read_manifest(path: str) -> list[Json]:
    """Return the objects of weavenet's manifest. kubectl prints one JSON document for each."""
    text, objects = kubectl("create", "--dry-run=client", "-o", "json", "-f", path).strip(), []
    while text:
        document, end = json.JSONDecoder().raw_decode(text)
        objects += document.get("items", [document])
        text = text[end:].lstrip()
    ours = daemon_set_in(objects)
    if ours is None or not variable_of(container_of(ours), "WEAVE_MIGRATION"):
        raise Failure(f"{path} is not the manifest of weavenet 0.7.0 or later")
    if any(item["kind"] == "Secret" and (name_of(item) != GENERATED or item.get("data")) for item in objects):
        raise Failure(f"remove the Secret from {path}: Weave Net's password is carried over; create others yourself")
    return objects


def preview(data: dict[str, str], objects: list[Json], names: list[str]) -> None:
    """Print what `move` would do, and check what can be checked without a change."""
    known = nodes()
    if objects:
        adapted = adapt(objects, data)
        ours = daemon_set_in(adapted)
        image = container_of(ours)["image"]
        # Under its own name it would be checked as an update of Weave Net's DaemonSet.
        ours["metadata"]["name"] = f"{NAME}-dry-run"
        kubectl("apply", "--dry-run=server", "-f", "-", text=as_list(adapted))
        print(f"Would install {image}")
        for variable in json.loads(data["variables"]):
            is_shown = "value" in variable and variable["name"] not in ("WEAVE_PASSWORD", "EXTRA_ARGS")
            print(f"Would carry over {variable['name']}" + (f"={variable['value']}" if is_shown else ""))
        without = [name for name, node in known.items() if not has_image(node, image)]
        if without and ".invalid/" in image:
            warn(
                f"{image} cannot be pulled, and is not listed on {', '.join(without)}; import it, or set your own name"
            )
    waiting = [name for name in names if not data.get("installed") or phase_of(known[name]) not in ("", DONE)]
    for pod in json.loads(kubectl("get", "pods", "--all-namespaces", "-o", "json"))["items"]:
        annotations, node = pod["metadata"].get("annotations", {}), pod["spec"].get("nodeName")
        if node in waiting and any(f"kubernetes.io/{way}-bandwidth" in annotations for way in ("ingress", "egress")):
            title = f"{pod['metadata']['namespace']}/{name_of(pod)}"
            warn(f"{node} will be refused if the bandwidth plugin limits its pod {title}; move that pod first")
    if waiting and not has_moved(data):
        print(f"Would run the gateway on {waiting[0]}, which must stay up until 'finish'")
    print(f"Would migrate {', '.join(waiting) or 'no node'}. Nothing was changed", flush=True)
    unready = [name for name in waiting if not is_ready(known[name])]
    if unready:
        raise Failure(f"not ready: {', '.join(unready)}")


def our_daemon_set() -> Json:
    """Return weavenet's DaemonSet during a migration, unless it has been replaced or deleted."""
    current = get("daemonset", NAME)
    if current is None or is_weave_net(current):
        what = "is missing" if current is None else "runs Weave Net again"
        raise Failure(
            f"the DaemonSet {NAME} {what}, so new pods on migrated nodes get no network. Stop the tool that applies or "
            "deletes Weave Net's manifest, and repeat 'migrate.py move', which installs weavenet again"
        )
    return current


def report_no_migration() -> None:
    """Report the state of a cluster that has no record of a migration in progress."""
    refuse_if_replaced_after_finish()
    print("No migration is in progress")


def refuse_if_replaced_after_finish() -> None:
    """Fail if this cluster has been migrated, but no longer has weavenet's DaemonSet."""
    stored, current = (get("configmap", NAME) or {}).get("data", {}), get("daemonset", NAME)
    # Version 0.7.0 recorded only the division of the range.
    if (FINISHED in stored or "weave-net" in stored.values()) and (current is None or is_weave_net(current)):
        what = "is missing" if current is None else "runs Weave Net again"
        raise Failure(
            f"this cluster has been migrated, but the DaemonSet {NAME} {what}. Stop the tool that applies or deletes "
            "Weave Net's manifest, and apply the one that 'finish' wrote: 'kubectl apply -f weavenet-cluster.yaml'"
        )


def refuse_if_moved(data: dict[str, str]) -> None:
    """Fail if Weave Net's DaemonSet can no longer be restored."""
    if has_moved(data) or any(phase_of(node) == REQUESTED for node in nodes().values()):
        raise Failure("a node has been migrated, or is being migrated, so the only way is forward: 'migrate.py move'")


def has_moved(data: dict[str, str]) -> bool:
    """Return whether any node has left Weave Net."""
    return bool(data.get("moved")) or any(phase_of(node) not in ("", PENDING, REQUESTED) for node in nodes().values())


# Installation.


def install(data: dict[str, str], objects: list[Json]) -> None:
    """Move Weave Net's pods to a DaemonSet of another name, and apply the manifest. Its agents wait for their turn."""
    print("Installing weavenet beside Weave Net", flush=True)
    original = json.loads(data["daemonset"])
    if REQUIRED_PASSWORD in json.loads(data["variables"]):
        copy_password(container_of(original))
    kubectl("apply", "-f", "-", text=as_list(permissions(original["spec"]["template"]["spec"]["serviceAccountName"])))
    if not data.get("installed") and not has_moved(data) and get("daemonset", OLD) is None:
        rename_daemon_set(NAME, OLD, restricted(original))
    current = get("daemonset", NAME)
    if current is not None and is_weave_net(current):
        print("Weave Net's manifest has been applied again; stop the tool that does that", flush=True)
        delete_without_pods(NAME)
    # A rolling update would not get to all of them, because agents that wait for their turn count as unavailable.
    routers = [name_of(pod) for pod in pods_of(NAME) if is_weave_net(pod)]
    if routers:
        # Weave Net's launch script ignores SIGTERM.
        kubectl("delete", "pods", *routers, "--ignore-not-found", "--grace-period=1", "--wait=false")
    kubectl("apply", "-f", "-", text=as_list(adapt(objects, data)))
    # So a later 'kubectl apply' of the same manifest keeps the variables that it does not mention.
    kubectl("apply", "set-last-applied", "-f", "-", text=as_list(objects))
    save({"installed": "true", "applied": "true"})


def copy_password(router: Json) -> None:
    """Store Weave Net's password in the Secret that weavenet's manifest and manual use."""
    secret = get("secret", SECRET)
    if SECRET in (secret or {}).get("data", {}):
        return
    password = password_of(router)
    if not password:
        raise Failure(f"cannot read Weave Net's password; store it under the key {SECRET} of the Secret {SECRET}")
    if secret is None:
        save({"secret-created": "true"})
        kubectl("create", "-f", "-", text=json.dumps(resource("v1", "Secret", SECRET, data={SECRET: password})))
    else:
        kubectl("replace", "-f", "-", text=json.dumps({**secret, "data": {**secret.get("data", {}), SECRET: password}}))


def adapt(objects: list[Json], data: dict[str, str]) -> list[Json]:
    """Return a manifest with Weave Net's variables, image pull secrets and Prometheus annotations."""
    objects, variables = copy.deepcopy(objects), json.loads(data["variables"])
    ours, old = daemon_set_in(objects)["spec"]["template"], json.loads(data["daemonset"])["spec"]["template"]
    container = container_of(ours)
    replaced = {"IPALLOC_RANGE", *(var["name"] for var in variables)}
    container["env"] = [*(var for var in container["env"] if var["name"] not in replaced), *variables]
    for secret in old["spec"].get("imagePullSecrets", ()):
        if secret not in ours["spec"].setdefault("imagePullSecrets", []):
            ours["spec"]["imagePullSecrets"].append(secret)
    scrape = {key: value for key, value in old["metadata"].get("annotations", {}).items() if "prometheus.io/" in key}
    if scrape:
        # Weave Net's annotations may name the port of weave-npc, which is gone.
        scrape["prometheus.io/port"] = str(metrics_port(container))
        ours["metadata"]["annotations"] = {**scrape, **ours["metadata"].get("annotations", {})}
    # On the host network a declared port is a host port, which two pods of one node cannot share. `complete` adds it.
    taken = {port["containerPort"] for item in old["spec"]["containers"] for port in item.get("ports", ())}
    for port in container.get("ports", ()):
        if port.get("name") == "metrics":
            port["containerPort"] = metrics_port(container)
    container["ports"] = [port for port in container.get("ports", ()) if port["containerPort"] not in taken]
    return objects


def metrics_port(container: Json) -> int:
    """Return the port on which an agent serves metrics."""
    port = variable_of(container, "WEAVE_METRICS_ADDR").get("value", "").rpartition(":")[2]
    return int(port) if port.isdecimal() else METRICS_PORT


def rename_daemon_set(before: str, after: str, daemon_set: Json) -> None:
    """Replace a DaemonSet by one that adopts its running pods."""
    if get("daemonset", before) is not None:
        delete_without_pods(before)
    if get("daemonset", after) is None:
        kubectl("label", "pods", "-l", f"name={before}", f"name={after}", "--overwrite")
        known = sorted(set(pods_by_node(after)) & set(nodes()))
        kubectl("label", "nodes", *known, f"{PHASE}={PENDING}", "--overwrite")
        kubectl("create", "-f", "-", text=json.dumps(daemon_set))


def delete_without_pods(daemon_set: str) -> None:
    """Delete a DaemonSet, and leave its pods running."""
    revisions = kubectl("get", "controllerrevisions", "-l", f"name={daemon_set}", "-o", "name").split()
    kubectl("delete", "daemonset", daemon_set, "--cascade=orphan")
    # Otherwise the next DaemonSet of that name could be rolled back to them.
    if revisions:
        kubectl("delete", "--ignore-not-found", *revisions)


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
    password = [var for var in json.loads(data["variables"]) if var["name"] == "WEAVE_PASSWORD"]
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


# The cluster's manifest.


def complete(container: Json) -> list[str]:
    """Give the agents' container what the ordinary manifest has and it lacks; return what was added."""
    additions = []
    if not container.get("ports"):
        container["ports"] = [{"name": "metrics", "containerPort": metrics_port(container)}]
        additions.append("the metrics port")
    # Version 0.7.0 of this script removed them.
    for name, key in PASSWORD_KEYS.items():
        if not variable_of(container, name):
            source = {"secretKeyRef": {"name": SECRET, "key": key, "optional": True}}
            container["env"].append({"name": name, "valueFrom": source})
            additions.append(name)
    return additions


def write_manifest(daemon_set: Json, path: Path) -> Path:
    """Write weavenet's objects as the cluster has them; return the file, which is numbered if the name is taken."""
    # Other labels and annotations are those of the server, or of the tool that installed Weave Net.
    metadata = {"name": NAME, "labels": {"name": NAME}}
    objects = [resource("v1", "ConfigMap", INSTALLED), {**resource("v1", "ConfigMap", NAME), "metadata": metadata}]
    objects.append(resource("v1", "Secret", GENERATED))
    kinds = "serviceaccount,clusterrole,clusterrolebinding,role,rolebinding"
    for item in (*json.loads(kubectl("get", kinds, NAME, "-o", "json"))["items"], daemon_set):
        fields = {key: value for key, value in item.items() if key not in ("metadata", "status", "secrets")}
        objects.append({**fields, "metadata": metadata})
    text = kubectl("create", "--dry-run=client", "-o", "yaml", "-f", "-", text=as_list(objects))
    try:
        files = (
            path.with_name(f"{path.stem}-{number}{path.suffix}") if number > 1 else path
            for number in itertools.count(1)
        )
        file = next(file for file in files if not file.exists() or file.read_bytes() == text.encode())
        # Variables may hold a password.
        with open(file, "w", encoding="utf-8", opener=lambda name, flags: os.open(name, flags, 0o600)) as stream:
            stream.write(text)
    except (OSError, ValueError) as error:
        raise Failure(f"cannot write the cluster's manifest: {error}; name another file with --output") from error
    return file


# One node.


def move_node(name: str, timeout_s: float) -> None:
    """Ask a node's agent to take over, and wait for the result."""
    known = nodes()
    if name not in known or phase_of(known[name]) in ("", DONE):
        print(f"{name}: nothing to migrate")
        return
    if phase_of(known[name]) == PENDING:
        if not is_ready(known[name]):
            raise Failure(f"{name} is not ready, and remains on Weave Net")
        # The first node ends the chance to abort, so every node must have shown that it can run an agent.
        others = [other for other, node in known.items() if phase_of(node) == PENDING and is_ready(node)]
        await_agents([name] if any(phase_of(node) == DONE for node in known.values()) else others, timeout_s)
        ensure_gateway(name, known)
        change = {"labels": {PHASE: REQUESTED}, "annotations": {ERROR: None}}
        kubectl("patch", "node", name, "-p", json.dumps({"metadata": change}))
    print(f"{name}: migrating", flush=True)
    until_s = time.monotonic() + timeout_s
    while (node := get("node", name)) is not None and phase_of(node) not in (PENDING, DONE):
        if time.monotonic() > until_s:
            our_daemon_set()
            agent = name_of(pod) if (pod := pods_by_node(NAME).get(name)) else f"-l name={NAME}"
            raise Failure(
                f"{name} is still in the phase '{phase_of(node)}', and continues once its agent can; see "
                f"'kubectl -n {NAMESPACE} describe pod {agent}', and the log of that pod"
            )
        time.sleep(POLL_S)
    if node is not None and phase_of(node) == PENDING:
        raise Failure(f"{name} remains on Weave Net: {error_of(node)}")
    if node is not None:
        save({"moved": "true"})
    print(f"{name}: {'deleted' if node is None else 'migrated'}", flush=True)


def await_agents(names: list[str], timeout_s: float) -> None:
    """Wait until an agent runs on each of these nodes."""
    until_s = time.monotonic() + timeout_s
    # The cause of an earlier failure may have been fixed, and kubelet waits up to five minutes between attempts.
    failed = [name_of(pod) for name, pod in pods_by_node(NAME).items() if name in names and has_failed(pod)]
    if failed:
        kubectl("delete", "pods", *failed, "--ignore-not-found", "--wait=false")
    while True:
        our_daemon_set()
        pods = pods_by_node(NAME)
        # A second router that is still being deleted would take over as soon as the agent stops the first.
        pods.update((pod["spec"].get("nodeName"), None) for pod in pods_of(NAME) if is_weave_net(pod))
        late = [name for name in names if "running" not in state_of(pods.get(name))]
        if not late:
            return
        failed = [name for name in late if has_failed(pods.get(name))]
        if failed or time.monotonic() > until_s:
            name = (failed or late)[0]
            waiting = state_of(pods.get(name)).get("waiting", {})
            why = ": ".join(filter(None, (waiting.get("reason"), waiting.get("message")))) or "it has not started"
            raise Failure(
                f"no agent runs on {', '.join(late)}, which remain{'s' * (len(late) == 1)} on Weave Net. On {name}: "
                f"{why}. See 'kubectl -n {NAMESPACE} describe pods -l name={NAME}'. Correct the manifest or provide "
                "the image, and repeat this command; or run 'migrate.py abort' if no node has been migrated"
            )
        time.sleep(POLL_S)


def withdraw_requests() -> None:
    """Take back the requests to nodes on which no agent runs."""
    pods = pods_by_node(NAME)
    for name, node in nodes().items():
        pod = pods.get(name)
        if phase_of(node) == REQUESTED and (pod is None or is_weave_net(pod) or "running" not in state_of(pod)):
            # This fails if an agent has changed the phase meanwhile. Other changes of the node do not matter.
            path = "/metadata/labels/" + PHASE.replace("/", "~1")
            change = [{"op": "test", "path": path, "value": REQUESTED}, {"op": "add", "path": path, "value": PENDING}]
            kubectl("patch", "node", name, "--type=json", "-p", json.dumps(change))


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


def save(changes: dict[str, Any]) -> None:
    """Update the record of the migration. A patch on the command line could not hold a whole manifest."""
    record = get("configmap", MIGRATION)
    if record is None:
        raise Failure(f"the ConfigMap {MIGRATION} has been deleted, as by another run of this script")
    record["data"] = {key: value for key, value in {**record["data"], **changes}.items() if value is not None}
    kubectl("replace", "-f", "-", text=json.dumps(record))


def nodes() -> dict[str, Json]:
    """Return all nodes by name."""
    return {node["metadata"]["name"]: node for node in json.loads(kubectl("get", "nodes", "-o", "json"))["items"]}


def remaining() -> list[str]:
    """Return the nodes that have not been migrated, beginning with those that are under way."""
    phases = {name: phase_of(node) for name, node in nodes().items() if phase_of(node) not in ("", DONE)}
    return sorted(phases, key=lambda name: (phases[name] == PENDING, name))


def old_nodes() -> set[str]:
    """Return the nodes that run Weave Net, before the installation is complete."""
    return {*pods_by_node(NAME), *pods_by_node(OLD)} & set(nodes())


def pods_of(daemon_set: str, *options: str) -> list[Json]:
    """Return the pods with a DaemonSet's label."""
    return list(json.loads(kubectl("get", "pods", "-l", f"name={daemon_set}", "-o", "json", *options))["items"])


def pods_by_node(daemon_set: str, *options: str) -> dict[str, Json]:
    """Return a DaemonSet's pods. If a node has several, one that is not being deleted is chosen."""
    pods = sorted(pods_of(daemon_set, *options), key=lambda pod: "deletionTimestamp" not in pod["metadata"])
    return {pod["spec"]["nodeName"]: pod for pod in pods if "nodeName" in pod["spec"]}


def state_of(pod: Json) -> Json:
    """Return the state of the agent's container; an empty one if the pod is missing or is being deleted."""
    if pod is None or "deletionTimestamp" in pod["metadata"]:
        return {}
    statuses = pod["status"].get("containerStatuses", ())
    return next((item["state"] for item in statuses if item["name"] == container_of(pod)["name"]), {})


def has_failed(pod: Json) -> bool:
    """Return whether the agent of a pod cannot start."""
    return state_of(pod).get("waiting", {}).get("reason") in START_FAILURES


def is_ready(node: Json) -> bool:
    """Return whether a node is ready."""
    return any(cond["type"] == "Ready" and cond["status"] == "True" for cond in node["status"].get("conditions", ()))


def has_image(node: Json, image: str) -> bool:
    """Return whether a node lists an image. Kubelet lists only the 50 largest."""
    return any(image in (item.get("names") or ()) for item in node["status"].get("images", ()))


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


def daemon_set_in(objects: list[Json]) -> Json:
    """Return the agents' DaemonSet of a manifest; None if it has none."""
    return next((item for item in objects if item["kind"] == "DaemonSet" and name_of(item) == NAME), None)


def container_of(item: Json) -> Json:
    """Return the container of the router or the agent, given a DaemonSet, its template or a pod."""
    containers = item["spec"].get("template", item)["spec"]["containers"]
    return next((container for container in containers if container["name"] == "weave"), containers[0])


def variable_of(container: Json, name: str) -> Json:
    """Return an environment variable of a container; an empty object if it is not set."""
    return next((variable for variable in reversed(container.get("env", [])) if variable["name"] == name), {})


def command_of(container: Json) -> list[str]:
    """Return the command and arguments of a container."""
    return [*container.get("command", ()), *container.get("args", ())]


def is_weave_net(item: Json) -> bool:
    """Return whether a DaemonSet or a pod runs Weave Net. Helm and server-side apply leave weavenet's arguments."""
    words = command_of(container_of(item))
    return "--kubernetes" not in words or "/home/weave/launch.sh" in words


def name_of(item: Json) -> str:
    """Return the name of an object."""
    return str(item["metadata"]["name"])


def warn(text: str) -> None:
    """Print a warning."""
    print(f"migrate.py: warning: {text}", file=sys.stderr, flush=True)


def resource(version: str, kind: str, name: str, **fields: Json) -> Json:
    """Return an object for kubectl."""
    return {"apiVersion": version, "kind": kind, "metadata": {"name": name}, **fields}


def as_list(objects: list[Json]) -> str:
    """Return objects as one document for kubectl."""
    return json.dumps({"apiVersion": "v1", "kind": "List", "items": objects})


if __name__ == "__main__":
    sys.exit(main())
