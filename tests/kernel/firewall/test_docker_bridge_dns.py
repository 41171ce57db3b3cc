"""Tests the rules that admit DNS queries from Docker's bridge on a host whose INPUT chain drops by default."""

import socket

from datapath.firewall import docker_bridge_dns
from tests.kernel.datapath_world import Namespace
from tests.kernel.new_namespace import in_new_namespace, run
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.timeouts import TIMEOUT_S

pytestmark = NEEDS_PRIVILEGES


@in_new_namespace
def test_open_host_gets_no_rules() -> None:
    assert docker_bridge_dns.check("eth0") == ""
    assert run("iptables-nft -S INPUT") == "-P INPUT ACCEPT\n"


@in_new_namespace
def test_queries_pass_a_drop_policy_and_the_rules_are_removed_again(other: Namespace) -> None:
    run(f"ip link set peer0 netns {other.name} up")
    run(f"ip -n {other.name} address add 172.17.0.2/16 dev peer0")
    run("ip address add 172.17.0.1/16 dev eth0")
    run("iptables-nft -P INPUT DROP")
    assert docker_bridge_dns.check("eth0") == ""
    with socket.create_server(("172.17.0.1", 53)), socket.socket(type=socket.SOCK_DGRAM) as server:
        other.run(lambda: socket.create_connection(("172.17.0.1", 53), TIMEOUT_S)).close()
        server.bind(("172.17.0.1", 53))
        server.settimeout(TIMEOUT_S)
        with other.run(lambda: socket.socket(type=socket.SOCK_DGRAM)) as client:
            client.sendto(b"query", ("172.17.0.1", 53))
        assert server.recv(100) == b"query"
    docker_bridge_dns.remove("eth0")
    assert run("iptables-nft -S INPUT") == "-P INPUT DROP\n"
