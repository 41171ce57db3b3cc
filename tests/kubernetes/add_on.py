"""A Kubernetes test cluster with weavenet installed from the manifest that users apply."""

import json
import os
import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

from tests.kubernetes.cluster_world import DEBIAN_PLUGINS, HEAD, PODS, Cluster, has_condition
from tests.kubernetes.pods import Pod, namespace_of
from tests.support.namespace_machine import eventually

MANIFEST = Path(__file__).parents[2] / "packaging" / "kubernetes" / "weavenet.yaml"
SYSTEM = ("--namespace=kube-system",)
WATCHES = re.compile(r'^apiserver_longrunning.*[{,]resource="(\w+)",scope="(\w+)".*verb="WATCH".* (\d+)$', re.MULTILINE)
AGENT_PODS = ("-l", "name=weave-net", *SYSTEM)


class NetworkedCluster(Cluster):
    """A cluster to which weavenet's manifest is applied."""

    outside_address = HEAD

    @property
    def outside(self) -> str:
        """The path of the network namespace of a machine that is not a node."""
        return self.head.network

    @property
    def manifest(self) -> str:
        """Return the manifest that users apply, with this cluster's pod CIDRs."""
        return MANIFEST.read_text().replace(f"value: {PODS}", f"value: {self.pods}")

    def install(self) -> None:
        """Install weavenet as documented, and wait until all nodes are ready."""
        self.kubectl("apply", "--warnings-as-errors", "-f", "-", text=self.manifest)
        eventually(self.are_agents_ready, "the agents are ready")
        self.wait_for_nodes()
        eventually(self.is_network_marked, "the WeaveIsUp condition on all nodes")

    def remove(self) -> None:
        """Uninstall weavenet as documented."""
        self.wait_for_watches()
        self.kubectl("delete", "-f", str(MANIFEST))

    def wait_for_watches(self) -> None:
        """Wait until all agents watch their DaemonSet, which takes about 30 seconds after an API server outage."""
        eventually(
            lambda: self._count_watches("daemonsets") >= len(self.get("nodes")), "all agents watch their DaemonSet"
        )

    def update(self, at_once: int | str = "100%") -> None:
        """Roll out new agents, `at_once` at a time, and wait until they are ready."""
        strategy = {"type": "RollingUpdate", "rollingUpdate": {"maxUnavailable": at_once}}
        change = json.dumps({"spec": {"updateStrategy": strategy}})
        self.kubectl("patch", "daemonset", "weave-net", *SYSTEM, "-p", change)
        with self.new_agents():
            self.kubectl("rollout", "restart", "daemonset/weave-net", *SYSTEM)

    def wait_for_rollout(self) -> None:
        """Wait until all pods of the DaemonSet are up to date and ready."""
        status = ("rollout", "status", "daemonset/weave-net", "--watch=false", *SYSTEM)
        eventually(lambda: "successfully rolled out" in self.kubectl(*status), "the rolling update is complete")

    def enable_password(self) -> None:
        """Enable a password with a rolling update that still accepts plaintext; wait until all connections use it."""
        values = (
            "--from-literal=weave-passwd=only-for-the-tests-of-this-cluster",
            "--from-literal=weave-old-passwd=none",
        )
        # After an outage of the API server, a kubelet would start the new pod from its cache, without the Secret.
        eventually(lambda: self._count_watches("secrets") >= len(self.get("nodes")), "all kubelets watch the Secret")
        self.kubectl("create", "secret", "generic", "weave-passwd", *values, *SYSTEM)
        self.update(at_once=1)
        try:
            eventually(self.is_encrypted, "all connections are encrypted")
        except AssertionError as error:
            for node in self._node_names():
                error.add_note(self.weave(node, "status") + self.weave(node, "status", "connections"))
            raise

    def refusal_of_outsider(self, address: str) -> str:
        """Launch an agent without a password beside the control plane, and return why a node refuses it."""
        weave = str(Path(sys.executable).with_name("weave"))
        self.head.run(weave, "launch", "--no-restart", "--docker-api=", "--no-dns", "--name=7e:00:00:00:00:09", address)
        try:
            eventually(lambda: "password" in self.head.run(weave, "status", "connections"), "the refusal")
            return self.head.run(weave, "status", "connections")
        finally:
            self.head.run(weave, "reset", "--force")

    def is_encrypted(self) -> bool:
        """Return whether every node has an encrypted connection to every other node."""
        nodes = self._node_names()
        output = "".join(self.weave(node, "status", "connections") for node in nodes)
        return len(re.findall(r"established +encrypted", output)) == len(nodes) * (len(nodes) - 1) > 0

    @contextmanager
    def new_agents(self) -> Iterator[None]:
        """After the `with` block, wait until the previous agents have exited and their replacements are ready."""
        nodes = self._node_names()
        before = {name: node for name, item in self.agents().items() if (node := item["spec"].get("nodeName")) in nodes}
        yield
        pending = dict(before)
        while pending:
            eventually(lambda: any(map(self._has_exited, pending)), f"the exit of one of {', '.join(pending)}")
            for node in [pending.pop(name) for name in tuple(pending) if self._has_exited(name)]:
                if self.release.removes_pods_late:
                    self.nodes[node].stop("kubelet")
                    self.start_kubelet(node)
        eventually(lambda: not before.keys() & self.agents().keys() and self.are_agents_ready(), "the new agents")

    def weave(self, node: str, *args: str) -> str:
        """Run `weave` in the agent's pod on a node, and return its output."""
        return self.kubectl("exec", self._agent_on(node), *SYSTEM, "--", "weave", *args, is_sure=False)

    def in_agent(self, node: str, path: str) -> Path:
        """Return a file as a node's agent sees it."""
        machine = self.nodes[node]
        pid = (machine.folder / "run/weave/weave.pid").read_text().split()[0]
        return Path(f"/proc/{machine.pid}/root/proc/{pid}/root{path}")

    def has_portmap(self, node: str) -> bool:
        """Return whether a node's CNI configuration includes `portmap`, the plugin for `hostPort`."""
        return "portmap" in (self.nodes[node].folder / "cni/10-weave.conflist").read_text()

    def agents(self) -> dict[str, dict[str, Any]]:
        """Return the agents' pods by name."""
        return {pod["metadata"]["name"]: pod for pod in self.get("pods", *AGENT_PODS)}

    def are_agents_ready(self) -> bool:
        """Return whether every node has a ready agent."""
        nodes = set(self._node_names())
        ready_pods = [item for item in self.agents().values() if has_condition(item, "Ready")]
        ready = {item["spec"]["nodeName"] for item in ready_pods if "deletionTimestamp" not in item["metadata"]}
        return bool(nodes) and ready >= nodes

    def is_network_marked(self) -> bool:
        """Return whether every agent has set its node's `WeaveIsUp` condition, which it does after starting."""
        return all(
            any(condition.get("reason") == "WeaveIsUp" for condition in node["status"]["conditions"])
            for node in self.get("nodes")
        )

    def log(self, node: str) -> str:
        """Return the log of a node's agent."""
        return self.kubectl("logs", self._agent_on(node), *SYSTEM, "-c", "weave")

    def address_of_service(self, name: str) -> str:
        """Return a service's cluster IP."""
        return str(self._service(name)["clusterIP"])

    def addresses_of_service(self, name: str) -> list[str]:
        """Return a service's cluster IPs, one for each of its IP families."""
        return list(self._service(name)["clusterIPs"])

    def node_port(self, name: str) -> int:
        """Return a service's node port."""
        return int(self._service(name)["ports"][0]["nodePort"])

    def restart_agent(self, node: str) -> None:
        """Kill a node's agent, and wait until kubelet has restarted it. This works without the API server."""
        file = self.nodes[node].folder / "run/weave/weave.pid"
        before = file.read_text()
        self.nodes[node].run("kill", before.split()[0])
        eventually(lambda: file.exists() and file.read_text() not in ("", before), f"a new agent on {node}")

    def restart_sandbox(self, pod: Pod) -> Pod:
        """Kill all processes of a pod, wait until kubelet has recreated its sandbox, and return the updated pod."""
        node = self.nodes[pod.node]
        network, killed = os.stat(pod.namespace).st_ino, []
        for process in Path(f"/proc/{node.pid}/root/proc").glob("[0-9]*"):
            try:
                if os.stat(process / "ns/net").st_ino == network:
                    killed.append(f"{process}/ns/net")
                    node.run("kill", f"-{signal.SIGKILL.value}", process.name, is_sure=False)
            except OSError:
                continue
        restarted: list[Pod] = []

        def has_restarted() -> bool:
            namespace = namespace_of(node, pod.name)
            # The kernel reuses the inode number of a namespace, so only the process tells the new sandbox from the old.
            if not namespace or namespace in killed:
                return False
            restarted[:] = [replace(pod, namespace=namespace, ip=_address(namespace))]
            return True

        eventually(has_restarted, f"{pod.name} runs again")
        return restarted[0]

    def remaining_state(self, node: str) -> list[str]:
        """Return weavenet's remaining interfaces, firewall rules and files on a node."""
        machine = self.nodes[node]
        links = [link["ifname"] for link in json.loads(machine.run("ip", "-json", "link"))]
        tables = machine.run("nft", "list", "tables").splitlines()
        rules = machine.run("iptables-save").splitlines()
        leftovers = [line for line in (*links, *tables, *rules) if "weave" in line or "vxlan" in line]
        files = ("/run/weave", "/var/lib/weave", "/opt/cni/bin/weave-net", "/etc/cni/net.d/10-weave.conflist")
        return (
            leftovers
            + machine.run("find", *files, f"{DEBIAN_PLUGINS}/weave-net", "-type", "f", is_sure=False).splitlines()
        )

    def _agent_on(self, node: str) -> str:
        (name,) = (name for name, pod in self.agents().items() if pod["spec"].get("nodeName") == node)
        return name

    def _node_names(self) -> list[str]:
        return [item["metadata"]["name"] for item in self.get("nodes")]

    def _count_watches(self, resource: str) -> int:
        """Return the number of watches on individual objects, which excludes the controllers' cluster-wide ones."""
        counts = WATCHES.findall(self.kubectl("get", "--raw", "/metrics"))
        return sum(int(number) for kind, scope, number in counts if kind == resource and scope != "cluster")

    def _has_exited(self, name: str) -> bool:
        """Return whether all processes of an agent's pod have exited."""
        pod = self.agents().get(name)
        if pod is None:
            return True
        tasks = self.nodes[pod["spec"]["nodeName"]].run("ctr", "--namespace=k8s.io", "tasks", "list", "--quiet")
        ids = [status.get("containerID", "") for status in pod["status"]["containerStatuses"]]
        return not any(uri and uri.partition("://")[2] in tasks for uri in ids)

    def _service(self, name: str) -> dict[str, Any]:
        (service,) = self.get("services", f"--field-selector=metadata.name={name}")
        spec: dict[str, Any] = service["spec"]
        return spec


def _address(namespace: str) -> str:
    command = ("nsenter", f"--net={namespace}", "ip", "-json", "-4", "address", "show", "dev", "eth0")
    (link,) = json.loads(subprocess.run(command, capture_output=True, text=True, check=True).stdout)
    return str(link["addr_info"][0]["local"])
