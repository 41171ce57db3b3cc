"""Two Docker hosts and an external machine, with servers that record which connections and datagrams arrive."""

import itertools
import json
import selectors
import socket
import subprocess
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from tests.chaos.probes import DENIED_TIMEOUT_S, RESPONSE_TIMEOUT_S, Namespace
from tests.docker.versions.docker_pair import Pair, docker_pair
from tests.support.busybox import IMAGE
from tests.support.docker_host import DockerHost, eventually
from tests.support.machine import DIE_WITH_PARENT, Machine

HOSTS, HOSTS_IPV6 = ("198.18.10.2", "198.18.11.2"), ("fd00:10::2", "fd00:11::2")
"""The addresses at which the external machine reaches the hosts."""
API, ELSEWHERE, OUTSIDE_IPV6 = "198.19.0.10", "198.19.0.11", "fd00:99::1"
"""The addresses of the external machine."""
PORT, OTHER_PORT = 80, 81
_TOKENS = itertools.count()


class Servers:
    """TCP and UDP servers in any namespace, which share one thread."""

    def __init__(self) -> None:
        self.received: list[bytes] = []
        self._selector = selectors.DefaultSelector()
        self._is_closed = False
        self._thread = threading.Thread(target=self._serve, daemon=True)
        self._thread.start()

    def start(self, namespace: Namespace, ports: Sequence[int] = (PORT, OTHER_PORT)) -> None:
        """Listen on all addresses."""
        for port, kind in itertools.product(ports, (socket.SOCK_STREAM, socket.SOCK_DGRAM)):
            sock = namespace.open_socket(kind, family=socket.AF_INET6)
            sock.bind(("::", port))
            if kind == socket.SOCK_STREAM:
                sock.listen(1024)
            self.add(sock)

    def add(self, sock: socket.socket) -> None:
        sock.setblocking(False)
        self._selector.register(sock, selectors.EVENT_READ)

    def close(self) -> None:
        self._is_closed = True
        self._thread.join()
        for key in list(self._selector.get_map().values()):
            key.fileobj.close()
        self._selector.close()

    def _serve(self) -> None:
        while not self._is_closed:
            for key, _ in self._selector.select(0.1):
                # A client may have gone already.
                with suppress(OSError):
                    self._read(key.fileobj)

    def _read(self, sock: Any) -> None:
        if sock.getsockopt(socket.SOL_SOCKET, socket.SO_ACCEPTCONN):
            self.add(sock.accept()[0])
            return
        try:
            self.received.append(sock.recv(100).strip())
        finally:
            if sock.type == socket.SOCK_STREAM:
                self._selector.unregister(sock)
                sock.close()


@dataclass(frozen=True, slots=True)
class PolicyLab:
    hosts: Pair
    outside: Namespace
    servers: Servers

    def run(self, host: DockerHost, name: str, *options: str, is_proxied: bool = False) -> Namespace:
        """Start a container with servers."""
        arguments = ("run", "-d", f"--name={name}", "--stop-signal=KILL", *options, IMAGE, "sleep", "9999")
        host.proxied(*arguments) if is_proxied else host("docker", *arguments)
        self.servers.start(namespace := namespace_of(host, name))
        return namespace

    def arrives(
        self, client: Namespace, target: tuple[str, int], kind: int, *, is_expected: bool, source: str = ""
    ) -> bool:
        """Return whether a server receives a client's message. The expectation only chooses how long to wait."""
        token, family = str(next(_TOKENS)).encode(), socket.AF_INET6 if ":" in target[0] else socket.AF_INET
        timeout_s = RESPONSE_TIMEOUT_S if is_expected else DENIED_TIMEOUT_S
        until_s = time.monotonic() + timeout_s
        with client.open_socket(kind, family=family) as sock:
            sock.settimeout(timeout_s)
            sock.bind((source, 0))
            with suppress(OSError):
                sock.connect(target)
                sock.send(token)
                while token not in self.servers.received and time.monotonic() < until_s:
                    time.sleep(0.02)
        return token in self.servers.received

    def reaches(self, client: Namespace, address: str, port: int = PORT, source: str = "") -> bool:
        return self.arrives(client, (address, port), socket.SOCK_STREAM, is_expected=True, source=source)

    def is_denied(self, client: Namespace, address: str, port: int = PORT, source: str = "") -> bool:
        kinds = (socket.SOCK_STREAM, socket.SOCK_DGRAM)
        return not any(self.arrives(client, (address, port), kind, is_expected=False, source=source) for kind in kinds)

    def enforce(self, *policies: dict[str, Any]) -> str:
        """Replace all policies, wait until both hosts enforce them, and return the standard error of the command."""
        host, warnings = self.hosts[0], ""
        if policies:
            text = "\n---\n".join(map(json.dumps, policies))
            applied = host.try_run("weave", "policy", "apply", "-", data=text.encode())
            assert applied.returncode == 0, applied.stderr
            warnings = applied.stderr
        names = [policy["metadata"]["name"] for policy in policies]
        if old := [item["Name"] for item in _listed(host) if item["Name"].rpartition("/")[2] not in names]:
            host("weave", "policy", "rm", *old)
        eventually(lambda: all(item["Enforcing"] == 2 for item in _listed(host)))
        return warnings


@contextmanager
def policy_lab(kind: str, directory: Path, *options: str, dockerd_options: Sequence[str] = ()) -> Iterator[PolicyLab]:
    """Run the machines. The external one is the default gateway of both hosts."""
    with ExitStack() as stack:
        hosts = stack.enter_context(docker_pair(kind, directory, *options, dockerd_options=dockerd_options))
        outside = Machine("outside")
        addresses = "; ".join(f"ip addr add {address} dev lo" for address in (API, ELSEWHERE, OUTSIDE_IPV6))
        outside._power_on(f"ip link set lo up; {addresses}", wrapper=DIE_WITH_PARENT)
        stack.callback(outside.power_off)
        for index, host in enumerate(hosts):
            _plug_in(host, outside, index)
        stack.callback((servers := Servers()).close)
        for machine in (outside, *hosts):
            servers.start(namespace_of(machine))
        yield PolicyLab(hosts, namespace_of(outside), servers)


def namespace_of(machine: Machine, container: str = "") -> Namespace:
    """Return a machine's own namespace, or that of one of its containers."""
    own = Namespace(Path(f"/proc/{machine.pid}"))
    if not container:
        return own
    return Namespace(own.root / "proc" / machine("docker", "inspect", "-f", "{{.State.Pid}}", container))


def network_policy(name: str, labels: dict[str, str], **spec: Any) -> dict[str, Any]:
    """Return a policy for the directions that `spec` names."""
    spec |= {"policyTypes": [direction.capitalize() for direction in spec], "podSelector": {"matchLabels": labels}}
    return {"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": name}, "spec": spec}


def _listed(host: DockerHost) -> list[dict[str, Any]]:
    return json.loads(host("weave", "policy", "ls", "--json"))


def _plug_in(host: DockerHost, outside: Machine, index: int) -> None:
    link = f"link add host{index} netns {outside.pid} type veth peer name eth1 netns {host.pid}"
    subprocess.run(("ip", *link.split()), check=True)
    ipv4, ipv6 = HOSTS[index], HOSTS_IPV6[index]
    gateway, gateway_ipv6 = (address.removesuffix("2") + "1" for address in (ipv4, ipv6))
    script = "ip addr add $1/24 dev $0; ip addr add $2/64 dev $0 nodad; ip link set $0 up"
    outside("sh", "-ec", script, f"host{index}", gateway, gateway_ipv6)
    routes = f"ip route add default via {gateway}; ip route add default via {gateway_ipv6}"
    host("sh", "-ec", f"{script}; {routes}", "eth1", ipv4, ipv6)
