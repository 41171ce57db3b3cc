"""Sets up the encrypted networks with which `bench.instruction_counts` compares weavenet, between two containers.

Each has the layout and MTU that its users would have. `like_a_docker_host` makes the hosts of any network alike.
"""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from bench.figures import inside
from bench.networks import Network, between, sh
from bench.peers import UNDER, configure_wireguard, underlay_hosts

WIREGUARD_MTU, DOCKER_MTU = 1420, 1424
OFFLOADS = ("tso", "tx-udp-segmentation", "tx-udp_tnl-segmentation", "tx-udp_tnl-csum-segmentation", "tx-gso-list")
TSO_SEGMENTS = 44
"""TCP sizes its packets by its rate, which is low in a guest. This keeps them at 64 KB, as on a fast machine."""
DOCKER_HOST_RULES = """table ip docker-host {
    chain docker { }
    chain prerouting { type nat hook prerouting priority -100; fib daddr type local jump docker; }
    chain output { type nat hook output priority -100; fib daddr type local jump docker; }
    chain postrouting { type nat hook postrouting priority 100; ip saddr 172.17.0.0/16 masquerade; }
    chain forward { type filter hook forward priority 0; jump docker; ct state established,related counter accept; }
}"""
"""Connection tracking and NAT hooks, as on every Docker host."""
DOCKER_OVERLAY_RULES = """table ip docker-overlay {
    chain output { type route hook output priority -150; udp dport 4789 @th,96,24 42 meta mark set 7; }
    chain input { type filter hook input priority 0; udp dport 4789 @th,96,24 42 meta ipsec missing drop; }
}"""
"""Selects the packets of one VNI for encryption, and drops them if they arrive unencrypted."""


def like_a_docker_host(network: Network) -> Network:
    """Limit packets between the hosts to the MTU, enable GRO, and add Docker's netfilter hooks."""
    for host, device in network.cables:
        features = (word for offload in OFFLOADS for word in (offload, "off"))
        _on(host, "ethtool", "-K", device, *features, "gro", "on")
        _on(host, "nft", DOCKER_HOST_RULES)
    for container in (network.source, network.target):
        inside(container, "sh", "-c", f"echo {TSO_SEGMENTS} >/proc/sys/net/ipv4/tcp_min_tso_segs")
    return network


def wireguard() -> Network:
    """Create two hosts that route the subnets of their bridges through kernel WireGuard."""
    hosts = underlay_hosts("w")
    for host in hosts:
        _ip(host, "link add wg0 type wireguard")
    with TemporaryDirectory() as directory:
        configure_wireguard(Path(directory), dict.fromkeys(hosts, "wg0"))
    for own, host in enumerate(hosts):
        other = f"10.98.{1 - own}.0/24"
        _set_mtu(host, WIREGUARD_MTU)
        _ip(
            host,
            f"link set wg0 mtu {WIREGUARD_MTU}",
            f"addr add 10.98.{own}.1/24 dev br0",
            f"route add {other} dev wg0",
        )
        _ip(
            f"{host}c", "addr flush eth0", f"addr add 10.98.{own}.2/24 dev eth0", f"route add default via 10.98.{own}.1"
        )
        _on(host, "wg", "set", "wg0", "peer", _on(host, "wg", "show", "wg0", "peers").strip(), "allowed-ips", other)
        _on(host, "sh", "-c", "echo 1 >/proc/sys/net/ipv4/ip_forward")
    network = between("WireGuard", "w", hosts)
    return Network(network.name, network.source, network.target, "10.98.1.2", network.cables)


@contextmanager
def in_batches(network: Network) -> Iterator[None]:
    """Give WireGuard its best case. On one CPU, its threads otherwise preempt each other, and GRO coalesces little."""
    for host in network.hosts:
        sh("ip", "netns", "exec", host, "sh", "-c", "echo 1 >/sys/class/net/wg0/threaded")
    _schedule_kernel_workers(os.SCHED_BATCH)
    try:
        yield
    finally:
        _schedule_kernel_workers(os.SCHED_OTHER)


def docker_overlay() -> Network:
    """Create an overlay like Docker's encrypted one, without a daemon.

    The bridge and the VXLAN device have a namespace of their own. ESP uses AES-128-GCM with a tag of 8 bytes and no
    replay window, and a mark selects the packets.
    """
    hosts = underlay_hosts("d")
    for own, host in enumerate(hosts, 1):
        sandbox, other = f"{host}s", 3 - own
        sh("ip", "netns", "add", sandbox)
        _set_mtu(host, DOCKER_MTU)
        vxlan = f"vx0 mtu {DOCKER_MTU} type vxlan id 42 dstport 4789 remote {UNDER}.{other} noudpcsum"
        _ip(host, f"link add {vxlan}", f"link set vx0 netns {sandbox}", f"link set c0 netns {sandbox}")
        _ip(sandbox, "link add br0 up type bridge", "link set vx0 master br0 up", "link set c0 master br0 up")
        flows = {sender: f"src {UNDER}.{sender} dst {UNDER}.{3 - sender}" for sender in (own, other)}
        ids = {sender: f"{flow} proto esp spi 0x100{sender} reqid 7" for sender, flow in flows.items()}
        _ip(host, *(f"xfrm state add {ids[sender]} aead rfc4106(gcm(aes)) 0x{sender:040} 64" for sender in ids))
        _ip(host, f"xfrm policy add {flows[own]} proto udp dport 4789 dir out mark 7 tmpl {ids[own]}")
        _on(host, "nft", DOCKER_OVERLAY_RULES)
    return between("Docker's encrypted overlay", "d", hosts)


def _schedule_kernel_workers(policy: int) -> None:
    for comm in Path("/proc").glob("[0-9]*/comm"):
        try:
            if comm.read_text().startswith(("napi/", "kworker/")):
                os.sched_setscheduler(int(comm.parent.name), policy, os.sched_param(0))
        except FileNotFoundError, ProcessLookupError:
            # The thread has exited.
            continue


def _set_mtu(host: str, mtu: int) -> None:
    _ip(host, f"link set c0 mtu {mtu}", f"link set br0 mtu {mtu}")
    _ip(f"{host}c", f"link set eth0 mtu {mtu}")


def _ip(namespace: str, *commands: str) -> None:
    for command in commands:
        _on(namespace, "ip", *command.split())


def _on(namespace: str, *args: str) -> str:
    return inside(f"/run/netns/{namespace}", *args)
