"""The nftables table of a DNS relay, also as on kernels without table owners, and with userns-remap."""

import socket
import subprocess
import sys
from pathlib import Path

import pytest

from core.defaults import DNS_PORT, DNS_RELAY_SOURCE, DNS_SERVER, DOCKER_DNS_SERVER
from datapath.firewall import dns_relay
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.timeouts import TIMEOUT_S

pytestmark = NEEDS_PRIVILEGES
MODULE = "tests.kernel.firewall.test_dns_relay"
UNKNOWN_FLAG = 1 << 30
"""Every kernel rejects it, as Linux 5.10 rejects the owner flag."""


@pytest.mark.parametrize("user_namespace", [(), ("--map-root-user",)], ids=["host's users", "userns-remap"])
@pytest.mark.parametrize("owner", [dns_relay.OWNER, UNKNOWN_FLAG], ids=["owner", "no owner"])
@pytest.mark.parametrize("address", [DOCKER_DNS_SERVER, DNS_SERVER])
def test_queries_reach_the_newest_open_relay(user_namespace: tuple[str, ...], owner: int, address: str) -> None:
    command = ("unshare", "--net", *user_namespace, sys.executable, "-m", MODULE, str(owner), address)
    result = subprocess.run(command, cwd=Path(__file__).parents[3], capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stderr


class Relay:
    def __init__(self, address: str, *, is_sealed: bool = False) -> None:
        self.udp, self.tcp = udp_socket((DOCKER_DNS_SERVER, 0)), socket.create_server((DOCKER_DNS_SERVER, 0))
        self.owner = dns_relay.divert(
            address, self.udp.getsockname()[1], self.tcp.getsockname()[1], is_sealed=is_sealed
        )

    def die(self, client: socket.socket) -> None:
        """Close the sockets as the kernel does for a killed process. Without an owner, one query is lost."""
        for sock in (self.udp, self.tcp, self.owner):
            sock.close()
        if dns_relay.OWNER == UNKNOWN_FLAG:
            client.send(b"lost")
            with pytest.raises(ConnectionRefusedError):
                client.recv(16)


def udp_socket(local: tuple[str, int]) -> socket.socket:
    sock = socket.socket(type=socket.SOCK_DGRAM)
    sock.settimeout(TIMEOUT_S)
    sock.bind(local)
    return sock


def scenario(address: str) -> None:
    """Runs in a new network namespace."""
    subprocess.run(("sh", "-ec", f"ip link set lo up; ip addr add {DNS_SERVER} dev lo"), check=True)
    original = udp_socket((address, DNS_PORT))

    def client(source: str = "127.0.0.1") -> socket.socket:
        sock = udp_socket((source, 0))
        sock.connect((address, DNS_PORT))
        return sock

    def exchange(sender: socket.socket, server: socket.socket) -> None:
        # The kernel computes the checksum of a corked datagram in software, and then also verifies it.
        sender.send(b"que", socket.MSG_MORE)
        sender.send(b"ry")
        server.sendto(b"response", server.recvfrom(16)[1])
        assert sender.recv(16) == b"response"

    lasting = client()
    old = Relay(address)
    exchange(lasting, old.udp)
    new = Relay(address)
    exchange(lasting, new.udp)
    exchange(client(DNS_RELAY_SOURCE), original)
    with socket.create_connection((address, DNS_PORT), TIMEOUT_S) as connection, new.tcp.accept()[0] as accepted:
        accepted.send(b"response")
        assert connection.recv(16) == b"response"
    new.die(client())
    exchange(client(), old.udp)
    old.die(client())
    exchange(client(), original)
    last = Relay(address)
    exchange(client(), last.udp)
    assert subprocess.check_output(("nft", "list", "tables"), text=True).count(dns_relay.PREFIX) == 1
    if address == DOCKER_DNS_SERVER:
        sealed = [Relay(address, is_sealed=True) for _ in range(2)]
        exchange(client(), sealed[-1].udp)
        with socket.create_connection((address, DNS_PORT), TIMEOUT_S):
            sealed[-1].tcp.accept()[0].close()
        dockers_port = udp_socket((DOCKER_DNS_SERVER, 0)).getsockname()
        for source, target in ((DNS_RELAY_SOURCE, (address, DNS_PORT)), ("127.0.0.1", dockers_port)):
            with pytest.raises(PermissionError):
                udp_socket((source, 0)).sendto(b"query", target)
        with socket.create_server((DOCKER_DNS_SERVER, 0)) as server, pytest.raises(TimeoutError):
            socket.create_connection(server.getsockname(), 0.2)


if __name__ == "__main__":
    dns_relay.OWNER = int(sys.argv[1])
    scenario(sys.argv[2])
