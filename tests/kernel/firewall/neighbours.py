"""Machines around a host, which send everything through it."""

from collections.abc import Iterator

import pytest

from tests.kernel.datapath_world import Namespace, ip

SUBNETS = {"uplink": "203.0.113", "campus": "198.51.100", "lan": "10.1.0", "weave": "192.0.2"}


@pytest.fixture
def neighbours(host: Namespace) -> Iterator[dict[str, Namespace]]:
    """A machine on each interface of the host, whose default route uses `uplink`. Forwarding is off.

    The machine on the Nth interface has the addresses `SUBNET.2` and `fd00:N::2`.
    """
    machines = {name: Namespace() for name in SUBNETS}
    try:
        for number, (name, subnet) in enumerate(SUBNETS.items(), 1):
            for namespace in (host, machines[name]):
                namespace.sh("sysctl", "-w", "net.ipv6.conf.default.accept_dad=0")
            ip(host, f"link add {name} up type veth peer name eth0 netns {machines[name].name}")
            ip(host, f"address add {subnet}.1/24 dev {name}", f"address add fd00:{number}::1/64 dev {name}")
            ip(machines[name], "link set eth0 up", f"address add {subnet}.2/24 dev eth0")
            ip(machines[name], f"address add fd00:{number}::2/64 dev eth0")
            ip(machines[name], f"route add default via {subnet}.1", f"route add ::/0 via fd00:{number}::1")
        ip(host, "route add default via 203.0.113.2")
        # A new namespace inherits this setting.
        host.sh("sysctl", "-w", "net.ipv4.ip_forward=0")
        yield machines
    finally:
        for machine in machines.values():
            machine.remove()


def pings(machine: Namespace, address: str) -> bool:
    return machine.sh("ping", "-nc1", "-W1", address).returncode == 0


def translate(host: Namespace, own: str, target: str) -> None:
    """Add an administrator's DNAT rule from one of the host's IPv4 addresses to another machine."""
    chain = f"type nat hook prerouting priority -100; ip daddr {own} dnat to {target}"
    assert host.sh("nft", f"table ip own {{ chain inward {{ {chain}; }}; }}").returncode == 0
