"""Docker is the oracle for published ports and broadcasts: the same steps run on its bridges and on our networks.

The servers and clients are sockets that this process opens in the namespaces of the containers and of the host.
"""

import contextlib
import itertools
import json
import select
import socket
from collections.abc import Iterator
from contextlib import ExitStack

import pytest

from datapath.netns import run_in
from tests.docker.versions.both_dockers import NEWEST_AND_NIGHTLY_OLDER, docker_host
from tests.docker.versions.newest_docker import pytestmark as pytestmark
from tests.support.busybox import IMAGE
from tests.support.docker_host import DockerHost, eventually

PUBLIC, CLIENT = "198.18.9.1", "198.18.9.2"
PORT, UNPUBLISHED = 3000, 3001
NETWORKS = {"back": ("--internal",), "early": (), "front": ()}
"""In the order of their names, by which Docker chooses the gateway."""
KINDS = {"tcp": socket.SOCK_STREAM, "udp": socket.SOCK_DGRAM}
SILENCE_S = 0.3
"""A probe ends after this time without a packet. An observation that has missed a late one is repeated."""
NFT_WITHOUT_SOCKET_MATCH = """cp /usr/sbin/nft /var/lib/nft; cat >/var/lib/old-nft <<'END'
#!/bin/sh
case " $* " in *" -f - "*) script=$(cat) ;; esac
case $script in *"socket transparent"*) echo "Error: No such file or directory" >&2; exit 1 ;; esac
printf '%s\\n' "$script" | /var/lib/nft "$@"
END
chmod +x /var/lib/old-nft; mount --bind /var/lib/old-nft /usr/sbin/nft"""
STEPS = ("", "restart web", "network connect {}early web", "network disconnect {}early web")


class Project:
    """A server on an internal and an ordinary network, with a neighbour on each network, under one driver."""

    def __init__(self, host: DockerHost, driver: str, host_port: int) -> None:
        self._host, self._prefix, self._host_port = host, f"{driver}-", host_port
        self._inspected: dict[str, dict] = {}
        ipam = () if driver == "bridge" else ("--ipam-driver=null",)
        for network, options in NETWORKS.items():
            host("docker", "network", "create", f"--driver={driver}", *ipam, *options, self._prefix + network)
            self._run(f"on-{network}", network)
        self._run("web", "front", *(f"--publish={host_port}:{PORT}/{protocol}" for protocol in KINDS))
        self.docker("network connect {}back web")

    def docker(self, command: str) -> None:
        self._inspected.clear()
        self._host("docker", *command.format(self._prefix).replace(" web", f" {self._prefix}web").split())

    def observe(self) -> set[tuple[str, str]]:
        """Return the protocols and networks on which a server gets the published port, and who hears a broadcast."""
        answers = {("broadcast", network) for network in self._hear_broadcast()}
        for (network, address), protocol in itertools.product({**self.addresses(), "all": ""}.items(), KINDS):
            with self.server(protocol, (address, PORT)) as server, self.client(protocol) as client:
                answers |= {(protocol, network)} if is_answered(client, server) else set()
        return answers

    def addresses(self) -> dict[str, str]:
        networks = self._inspect("web")["NetworkSettings"]["Networks"]
        return {name.removeprefix(self._prefix): settings["IPAddress"] for name, settings in networks.items()}

    def server(self, protocol: str, address: tuple[str, int], container: str = "web") -> socket.socket:
        server = self._socket(container, protocol)
        server.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        server.bind(address)
        if protocol == "tcp":
            server.listen()
        return server

    def client(self, protocol: str) -> socket.socket:
        """Return a socket of an external machine that connects to the published port."""
        client = run_in(f"/proc/{self._host.pid}/root/run/netns/client", lambda: socket.socket(type=KINDS[protocol]))
        client.setblocking(False)
        client.connect_ex((PUBLIC, self._host_port))
        return client

    def reaches_unpublished_port(self) -> bool:
        """Return whether the host reaches a server on `front` through the address of the default route."""
        with self._socket("web", "udp") as probe:
            probe.connect((CLIENT, PORT))
            address = probe.getsockname()[0]
        client = run_in(f"/proc/{self._host.pid}/ns/net", lambda: socket.socket(type=socket.SOCK_DGRAM))
        with client, self.server("udp", (self.addresses()["front"], UNPUBLISHED)) as server:
            client.connect((address, UNPUBLISHED))
            return is_answered(client, server)

    def _hear_broadcast(self) -> list[str]:
        with ExitStack() as stack:
            members = {stack.enter_context(self.server("udp", ("", PORT), f"on-{it}")): it for it in NETWORKS}
            sender = stack.enter_context(self._socket("web", "udp"))
            sender.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 1)
            sender.sendto(b"?", ("255.255.255.255", PORT))
            return [members[member] for member in members if is_readable(member)]

    def _socket(self, container: str, protocol: str) -> socket.socket:
        pid = self._inspect(container)["State"]["Pid"]
        return run_in(f"/proc/{self._host.pid}/root/proc/{pid}/ns/net", lambda: socket.socket(type=KINDS[protocol]))

    def _inspect(self, container: str) -> dict:
        if container not in self._inspected:
            (self._inspected[container],) = json.loads(self._host("docker", "inspect", self._prefix + container))
        return self._inspected[container]

    def _run(self, name: str, network: str, *options: str) -> None:
        names = (f"--name={self._prefix}{name}", f"--net={self._prefix}{network}")
        self._host("docker", "run", "-d", "--stop-signal=KILL", *names, *options, IMAGE, "sleep", "1000")


def is_readable(sock: socket.socket) -> bool:
    return bool(select.select([sock], [], [], SILENCE_S)[0])


def is_answered(client: socket.socket, server: socket.socket) -> bool:
    """Return whether a server gets a client's request, and the client its reply."""
    with contextlib.suppress(ConnectionRefusedError):
        if client.type == socket.SOCK_DGRAM:
            client.send(b"?")
        if not is_readable(server):
            return False
        if client.type == socket.SOCK_DGRAM:
            server.sendto(b"!", server.recvfrom(1)[1])
        else:
            with server.accept()[0] as connection:
                connection.send(b"!")
        return is_readable(client) and client.recv(1) == b"!"
    return False


@pytest.fixture(scope="module", params=NEWEST_AND_NIGHTLY_OLDER)
def host(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[DockerHost]:
    with docker_host(request.param, tmp_path_factory.mktemp("ports")) as host:
        script = f"""ip netns add client; ip link add lan0 up type veth peer name eth0 netns client
            ip address add {PUBLIC}/30 dev lan0; ip -n client address add {CLIENT}/30 dev eth0
            ip -n client link set eth0 up"""
        host("sh", "-ec", script)
        host("weave", "launch")
        yield host


@pytest.fixture(scope="module")
def ours(host: DockerHost) -> Project:
    return Project(host, "weavenet", 8082)


def test_published_ports_and_broadcasts_reach_what_they_reach_on_a_bridge(host: DockerHost, ours: Project) -> None:
    oracle = Project(host, "bridge", 8081)
    for step in STEPS:
        for project in (oracle, ours) if step else ():
            project.docker(step)
        gateway = "early" if " connect" in step else "front"
        expected = {("broadcast", gateway), *itertools.product(KINDS, (gateway, "all"))}
        eventually(lambda expected=expected: oracle.observe() == expected, f"Docker's behaviour after {step!r}")
        eventually(lambda expected=expected: ours.observe() == expected, f"the same behaviour after {step!r}")
    assert not ours.reaches_unpublished_port()


@pytest.mark.parametrize("network", ["front", "all"])
def test_udp_client_that_was_refused_is_answered_once_the_server_listens(ours: Project, network: str) -> None:
    eventually(lambda: ("udp", "front") in ours.observe())
    with ours.client("udp") as client:
        client.send(b"?")
        eventually(lambda: is_readable(client), "the refusal")
        with ours.server("udp", (ours.addresses().get(network, ""), PORT)) as server:
            eventually(lambda: is_answered(client, server))


def test_new_agent_opens_the_port_of_a_running_container_also_for_a_waiting_client(
    host: DockerHost, ours: Project
) -> None:
    eventually(lambda: ("udp", "front") in ours.observe())
    pid = host("docker", "inspect", "-f", "{{.State.Pid}}", "weavenet-web")
    host("nsenter", "-n", "-t", pid, "sh", "-ec", "nft delete table inet weave-gwbridge; ip route del 255.255.255.255")
    with ours.client("udp") as client, ours.server("udp", (ours.addresses()["front"], PORT)) as server:
        assert not is_answered(client, server)
        host("weave", "stop")
        host("weave", "launch")
        eventually(lambda: is_answered(client, server))
    eventually(lambda: ("broadcast", "front") in ours.observe())


def test_doctor_names_the_port_if_the_kernel_refuses_the_rules(host: DockerHost, ours: Project) -> None:
    def is_named() -> bool:
        return "published port 8082 of weavenet-web refuses connections" in host.try_run("weave", "doctor").stdout

    host("sh", "-ec", NFT_WITHOUT_SOCKET_MATCH)
    try:
        ours.docker("network disconnect {}back web")
        with ours.server("tcp", (ours.addresses()["front"], PORT)):
            ours.docker("network connect {}back web")
            eventually(is_named)
    finally:
        host("umount", "--lazy", "/usr/sbin/nft")


def test_broadcasts_return_to_the_lan_when_a_macvlan_network_is_connected(host: DockerHost, ours: Project) -> None:
    def source_of_broadcasts() -> str:
        return (
            host("docker", "exec", "weavenet-web", "ip", "route", "get", "255.255.255.255").split("src ")[1].split()[0]
        )

    if not host.succeeds("sh", "-ec", "ip link add probe link lan0 type macvlan; ip link delete probe"):
        pytest.skip("this kernel has no macvlan")
    host("docker", "network", "create", "--driver=macvlan", "--opt=parent=lan0", "--subnet=198.18.7.0/24", "lan")
    eventually(lambda: source_of_broadcasts() == ours.addresses()["front"])
    ours.docker("network connect lan web")
    try:
        eventually(lambda: source_of_broadcasts() == ours.addresses()["lan"])
    finally:
        ours.docker("network disconnect lan web")
    eventually(lambda: ours.observe() >= {("broadcast", "front"), ("tcp", "front")})
