"""Tests the rules that keep a mesh VPN off other hosts' overlay addresses."""

import socket
from dataclasses import replace

import pytest

from core.kernel.nat_objects import NatRules
from datapath.firewall import nat
from tests.kernel.datapath_world import Namespace
from tests.kernel.firewall.commands import run
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.timeouts import TIMEOUT_S

pytestmark = [pytest.mark.quick, NEEDS_PRIVILEGES]
SUBNETS = ("10.32.0.0/12", "fd00:32::/64")
RULES = NatRules("weave", SUBNETS, SUBNETS, hidden_from_vpn=("10.32.0.10", "10.32.0.2", "fd00:32::2"))
VPN_PORT, OTHER_PORT = 41641, 5000


@pytest.mark.parametrize("hidden", [RULES.hidden_from_vpn, ("10.32.0.2",), ()])
def test_hidden_addresses_are_read_back(host: Namespace, hidden: tuple[str, ...]) -> None:
    wanted = replace(RULES, hidden_from_vpn=hidden)
    host.run(lambda: nat.ensure(wanted))
    assert host.run(nat.observe) == wanted
    assert ("hook output" in run(host, f"nft list table inet {nat.TABLE}")) == bool(hidden)


@pytest.mark.parametrize("prefix", ["10.32.0.", "fd00:32::"])
def test_only_the_vpns_packets_to_and_from_other_hosts_are_dropped(host: Namespace, prefix: str) -> None:
    def bound(address: str, port: int) -> socket.socket:
        sock = host.run(lambda: socket.socket(socket.AF_INET6 if ":" in prefix else socket.AF_INET, socket.SOCK_DGRAM))
        sock.bind((address, port))
        sock.settimeout(TIMEOUT_S)
        return sock

    own, other_host, container = (f"{prefix}{number}" for number in (1, 2, 7))
    run(host, "ip link set lo up")
    for address in (own, other_host, container):
        run(host, f"ip address add {address} dev lo" + " nodad" * (":" in prefix))
    host.run(lambda: nat.ensure(RULES))
    with (
        bound(own, VPN_PORT) as vpn,
        bound(own, OTHER_PORT) as program,
        bound(other_host, OTHER_PORT) as remote,
        bound(container, OTHER_PORT) as lighthouse,
    ):
        with pytest.raises(PermissionError):
            vpn.sendto(b"dropped", remote.getsockname())
        remote.sendto(b"dropped", vpn.getsockname())
        for sender, receiver in ((vpn, lighthouse), (lighthouse, vpn), (program, remote), (remote, program)):
            sender.sendto(b"allowed", receiver.getsockname())
            assert receiver.recv(100) == b"allowed"
