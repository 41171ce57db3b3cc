"""Creates test pods and services, and probes connectivity from a pod's network namespace without `kubectl exec`."""

import contextlib
import errno
import socket
import threading
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from datapath.netns import run_in
from tests.kubernetes.cluster_world import Cluster, has_condition
from tests.kubernetes.images import BOX, PORT
from tests.support.namespace_machine import ClusterMachine, eventually

REQUEST_INTERVAL_S = 0.05
DENIED_TIMEOUT_S = 2.0
"""A connection counts as denied after this timeout. It allows for one SYN retransmission, after a second."""
RESPONSE_TIMEOUT_S = 5.0
"""The timeout for a response, allowing for a busy machine."""


@dataclass(frozen=True, slots=True)
class Pod:
    """A pod that is ready."""

    name: str
    node: str
    ip: str
    namespace: str
    """Path of its network namespace."""


def pod(name: str, node: str, **labels: str) -> dict[str, Any]:
    """Describe a pod on a node, with the web server of `images.py`."""
    metadata = {"name": name, "labels": {"pod": name, **labels}}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": {**pod_spec(), "nodeName": node}}


def pod_spec() -> dict[str, Any]:
    """Describe what runs in a pod, with the probes of a usual application."""
    readiness = {"httpGet": {"path": "/cgi-bin/who", "port": "web"}, "periodSeconds": 1, "timeoutSeconds": 5}
    liveness = {"tcpSocket": {"port": "web"}, "periodSeconds": 2, "timeoutSeconds": 5, "failureThreshold": 5}
    ports = [{"name": "web", "containerPort": PORT}]
    container = {"name": "web", "image": BOX, "ports": ports, "readinessProbe": readiness, "livenessProbe": liveness}
    return {"containers": [container], "terminationGracePeriodSeconds": 0}


def service(name: str, selector: dict[str, str], **spec: Any) -> dict[str, Any]:
    """Describe a service at port 80."""
    ports = [{"name": "web", "port": 80, "targetPort": "web"}]
    metadata = {"name": name}
    return {
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": metadata,
        "spec": {"selector": selector, "ports": ports, **spec},
    }


def ready_pods(cluster: Cluster, selector: str, count: int) -> dict[str, Pod]:
    """Wait until `count` pods that match the selector are ready; return them by name."""
    pods: dict[str, Pod] = {}

    def are_ready() -> bool:
        items = [item for item in cluster.get("pods", "-l", selector) if "deletionTimestamp" not in item["metadata"]]
        if len(items) != count or not all(has_condition(item, "Ready") for item in items):
            return False
        pods.clear()
        for item in items:
            name, node = item["metadata"]["name"], item["spec"]["nodeName"]
            pods[name] = Pod(name, node, item["status"]["podIP"], namespace_of(cluster.nodes[node], name))
        # A pod without a readiness probe is ready before runc has executed its program.
        return all(ready.namespace for ready in pods.values())

    eventually(are_ready, f"{count} pods with {selector} are ready")
    return pods


def http_get(namespace: str, address: str, port: int = PORT) -> tuple[str, str]:
    """Send an HTTP request from a network namespace; return the responding pod and the client address that it saw.

    The first attempts at a new service may fail: kube-proxy refuses connections until it knows the endpoints, and
    packets that are sent before its rules exist are lost.
    """
    fields: list[str] = []
    family = socket.AF_INET6 if ":" in address else socket.AF_INET

    def has_responded() -> bool:
        with (
            run_in(namespace, lambda: socket.socket(family)) as client,
            contextlib.suppress(ConnectionRefusedError, TimeoutError),
        ):
            client.settimeout(RESPONSE_TIMEOUT_S)
            try:
                client.connect((address, port))
            except OSError as error:
                # ARP gives up after three seconds, before our timeout. A migrating node can be silent for that long.
                if error.errno == errno.EHOSTUNREACH:
                    return False
                raise
            client.sendall(b"GET /cgi-bin/who HTTP/1.0\r\n\r\n")
            with client.makefile("rb") as response:
                fields[:] = response.read().decode().split("\r\n\r\n")[1].split()
        return bool(fields)

    eventually(has_responded, f"a response from {address}:{port}")
    name, client_address = fields
    return name, client_address.removeprefix("[::ffff:").removesuffix("]")


def is_open(namespace: str, address: str, port: int) -> bool:
    """Return whether a TCP connection from a network namespace succeeds. A denied connection times out."""
    with run_in(namespace, socket.socket) as client:
        client.settimeout(DENIED_TIMEOUT_S)
        try:
            client.connect((address, port))
        except TimeoutError:
            return False
        return True


class RequestLoop:
    """Sends requests to a service continuously, each on a new connection, for the duration of a `with` block."""

    def __init__(self, namespace: str, address: str) -> None:
        self.responses: list[tuple[str, str]] = []
        """The results of `http_get`."""
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run, args=(namespace, address))

    def __enter__(self) -> RequestLoop:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        self._thread.join()

    def _run(self, namespace: str, address: str) -> None:
        while not self._stop.wait(REQUEST_INTERVAL_S):
            self.responses.append(http_get(namespace, address, 80))


@contextlib.contextmanager
def datagram_socket(namespace: str, port: int = 0) -> Iterator[socket.socket]:
    """Open a UDP socket inside a network namespace."""
    with run_in(namespace, lambda: socket.socket(socket.AF_INET, socket.SOCK_DGRAM)) as sock:
        sock.settimeout(RESPONSE_TIMEOUT_S)
        sock.bind(("", port))
        yield sock


def namespace_of(node: ClusterMachine, pod_name: str) -> str:
    """Return the path of a pod's network namespace, found through a process with its hostname; empty if none."""
    for process in Path(f"/proc/{node.pid}/root/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            if f"HOSTNAME={pod_name}".encode() in (process / "environ").read_bytes().split(b"\0"):
                return f"{process}/ns/net"
    return ""
