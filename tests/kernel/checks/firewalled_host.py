"""A host with an export, a client and a container in namespaces of their own, and real packets between them."""

import contextlib
import shlex
import socket
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from core.health.diagnostic import Finding
from core.kernel.nat_objects import Listener, NatRules, Services
from datapath.checks.foreign_rules import foreign_findings
from datapath.checks.host_firewall.traffic import Mesh
from datapath.firewall import bridge_accept, forwarding, nat, services
from datapath.firewall.nftables_cache import NftablesCache
from datapath.firewall.stale_udp_flows import StaleUdpFlows
from tests.kernel.agents.firewalld import Firewalld
from tests.kernel.agents.ufw import ufw_command
from tests.kernel.datapath_world import Namespace

ADDRESSES = {
    4: ("192.0.2.1", "192.0.2.2", "10.32.0.1", "10.32.0.2", "10.32.0.0/24"),
    6: ("2001:db8::1", "2001:db8::2", "fd00:32::1", "fd00:32::2", "fd00:32::/64"),
}
"""Those of the host, the client, the bridge and the container, and the containers' subnet."""
EXPORTED_PORT, CONTAINER_PORT = 8080, 80
UNRELATED_PORT, PUBLISHED_PORT = 81, 5432
"""The first is a port of the host and of a container on Docker's own bridge, which publishes it as the second."""
DROPPED_S, PASSED_S = 0.2, 10.0
"""How long to wait for a packet that should be dropped, and for one that should pass."""


class FirewalledHost:
    """The stack removes everything that this class creates."""

    def __init__(self, stack: contextlib.ExitStack, *, version: int, port: int) -> None:
        self._stack, self._port = stack, port
        self._family = socket.AF_INET if version == 4 else socket.AF_INET6
        self.namespace, self.client, self.container = Namespace(), Namespace(), Namespace()
        for namespace in (self.namespace, self.client, self.container):
            stack.callback(namespace.remove)
        self._host_ip, self._client_ip, bridge_ip, self._container_ip, self._subnet = ADDRESSES[version]
        self._functions = ""
        self._unrelated = [partial(self._connect, UNRELATED_PORT, self.namespace, UNRELATED_PORT)]
        suffix = "/24" if version == 4 else "/64 nodad"
        self.run(f"""
            ip link add eth0 up type veth peer name eth0 netns {self.client.name}
            ip link add weave up type bridge
            ip link add port master weave up type veth peer name eth0 netns {self.container.name}
            ip addr add {self._host_ip}{suffix} dev eth0; ip addr add {bridge_ip}{suffix} dev weave""")
        for namespace, address in ((self.client, self._client_ip), (self.container, self._container_ip)):
            self.run(
                f"ip -n {namespace.name} addr add {address}{suffix} dev eth0; ip -n {namespace.name} link set eth0 up"
            )
        self.reconcile()

    def run(self, script: str) -> None:
        """Run a shell script on the host."""
        result = self.namespace.sh("bash", "-ec", self._functions + script)
        assert result.returncode == 0, f"{script}: {result.stdout}{result.stderr}"

    def install_ufw(self, directory: Path) -> None:
        """Provide the command `ufw`. Raises: UnavailableError."""
        self._functions += f'ufw() {{ {shlex.join(ufw_command(directory))} "$@"; }}\n'

    def start_firewalld(self, directory: Path, kind: type[Firewalld] = Firewalld) -> None:
        """Start firewalld, and provide the command `firewall-cmd`. Raises: UnavailableError."""
        firewalld = kind(directory, ("nsenter", f"--net={self.namespace.path}"))
        self._stack.enter_context(firewalld.running())
        self._functions += f'firewall-cmd() {{ {shlex.join(firewalld.client)} "$@"; }}\n'

    def add_bridge(self, name: str, prefix: str) -> Namespace:
        """Add a bridge with the address `PREFIX.1`, and return a container on it with `PREFIX.2`, as Docker does."""
        container = Namespace()
        self._stack.callback(container.remove)
        self.run(f"""
            sysctl -qw net.ipv4.ip_forward=1
            ip link add {name} up type bridge; ip addr add {prefix}.1/24 dev {name}
            ip link add master {name} up type veth peer name eth0 netns {container.name}
            ip -n {container.name} addr add {prefix}.2/24 dev eth0; ip -n {container.name} link set eth0 up
            ip -n {container.name} route add default via {prefix}.1""")
        self.namespace.run(forwarding.remove_table)
        return container

    def publish_port(self) -> None:
        """Add a container on Docker's own bridge that publishes a port over IPv4."""
        container = self.add_bridge("docker0", "172.17.0")
        self.run(f"""nft 'table ip docker {{ chain c {{ type nat hook prerouting priority -100;
            tcp dport {PUBLISHED_PORT} dnat to 172.17.0.2:{UNRELATED_PORT}; }}; }}'""")
        self._unrelated.append(partial(self._connect, PUBLISHED_PORT, container, UNRELATED_PORT))

    def reconcile(self, listener: Listener | None = None) -> None:
        """Install weavenet's rules with the agent's own functions. The default listener is the export."""
        export = Listener("tcp", "", EXPORTED_PORT, ((self._container_ip, CONTAINER_PORT),))

        def ensure() -> None:
            bridge_accept.ensure("weave")
            nat.ensure(NatRules("weave", (), (), closed=(self._subnet,)))
            with contextlib.closing(NftablesCache()) as cache:
                services.ensure(Services((listener or export,)), "weave", cache, StaleUdpFlows())

        self.namespace.run(ensure)

    def findings(self, *, knows_peer: bool) -> list[Finding]:
        """Return what the doctor reports about the firewall."""
        peer = f"[{self._client_ip}]" if self._family == socket.AF_INET6 else self._client_ip
        mesh = Mesh(self._port, (f"{peer}:{self._port}",) if knows_peer else (), needs_inbound=True)
        return self.namespace.run(lambda: list(foreign_findings("weave", mesh)))

    def passes(self, expected: list[bool]) -> list[bool]:
        """Return whether the control port, the sleeve, VXLAN and the export work. `expected` only sets the timeouts."""
        return self._passing((self._control, self._sleeve, self._vxlan, self._export), expected)

    def unrelated_ports_pass(self, *, expected: bool) -> set[bool]:
        """Return the same for the ports that have nothing to do with weavenet."""
        return set(self._passing(self._unrelated, [expected] * len(self._unrelated)))

    def dials(self, *, expected: bool) -> bool:
        """Return whether the host can connect to its peer's control port."""
        return self._passing([self._dial], [expected])[0]

    def _passing(self, probes: Sequence[Callable[[float], None]], expected: list[bool]) -> list[bool]:
        with ThreadPoolExecutor() as pool:
            timeouts = (PASSED_S if should_pass else DROPPED_S for should_pass in expected)
            errors = [future.exception() for future in list(map(pool.submit, probes, timeouts, strict=True))]
        assert all(error is None or isinstance(error, OSError) for error in errors), errors
        return [error is None for error in errors]

    def _control(self, timeout_s: float) -> None:
        self._connect(self._port, self.namespace, self._port, timeout_s)

    def _dial(self, timeout_s: float) -> None:
        with (
            self._socket(self.client, socket.SOCK_STREAM, self._port, timeout_s) as listener,
            self._socket(self.namespace, socket.SOCK_STREAM, 0, timeout_s) as client,
        ):
            listener.listen()
            client.connect((self._client_ip, self._port))
            listener.accept()[0].close()

    def _export(self, timeout_s: float) -> None:
        self._connect(EXPORTED_PORT, self.container, CONTAINER_PORT, timeout_s)

    def _connect(self, port: int, server: Namespace, server_port: int, timeout_s: float) -> None:
        with (
            self._socket(server, socket.SOCK_STREAM, server_port, timeout_s) as listener,
            self._socket(self.client, socket.SOCK_STREAM, 0, timeout_s) as client,
        ):
            listener.listen()
            client.connect((self._host_ip, port))
            listener.accept()[0].close()

    def _sleeve(self, timeout_s: float) -> None:
        with (
            self._socket(self.namespace, socket.SOCK_DGRAM, self._port, timeout_s) as server,
            self._socket(self.client, socket.SOCK_DGRAM, 0, timeout_s) as client,
        ):
            for _ in range(2):
                client.sendto(b"?", (self._host_ip, self._port))
                server.sendto(*server.recvfrom(1))
                client.recv(1)

    def _vxlan(self, timeout_s: float) -> None:
        directions = ((self.client, self.namespace, self._host_ip), (self.namespace, self.client, self._client_ip))
        for source, destination, address in directions:
            with (
                self._socket(destination, socket.SOCK_DGRAM, self._port + 1, timeout_s) as receiver,
                self._socket(source, socket.SOCK_DGRAM, 0, timeout_s) as sender,
            ):
                sender.sendto(b"?", (address, self._port + 1))
                receiver.recv(1)

    @contextlib.contextmanager
    def _socket(self, namespace: Namespace, kind: int, port: int, timeout_s: float) -> Iterator[socket.socket]:
        with namespace.run(lambda: socket.socket(self._family, kind)) as sock:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            sock.settimeout(timeout_s)
            sock.bind(("", port))
            yield sock
