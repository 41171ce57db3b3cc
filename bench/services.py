"""Measures the CPU time of connections and packets through a service address, beside plain VXLAN in a bridge.

    python -m bench.services    # as root

The client's host translates the address with one DNAT rule, as kube-proxy does, and the server is on another host. Both
networks use br_netfilter, which the bridge needs to translate the replies. The client's host has 50 other containers.
On an aged bridge, the entry for the server's MAC address has expired, as it has five minutes after its last broadcast.
"""

import statistics
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from bench.figures import inside, with_filters
from bench.networks import MTU, Network, compile_c, lab_of, network_of, remove_hosts, sh, vxlan_network
from bench.size import sized

ROUNDS = sized(11, smallest=1)
BYSTANDERS = sized(50, smallest=2)
CONNECTIONS, DATAGRAMS = 3_000, 20_000
SERVICE = "10.96.0.10"
YOUNG_S, AGED_S = 300, 1
"""The bridge's ageing times."""


def services_figures(programs: Path) -> dict[str, float]:
    """Return the median CPU times of weavenet in µs, and the medians of their ratios within a round."""
    with _networks() as paths:
        rounds = [_round(programs, paths) for _ in range(ROUNDS)]
    figures = {}
    for kind in ("connection", "aged"):
        figures[f"service_{kind}_us"] = statistics.median(costs["ours", kind] / 1000 for costs in rounds)
        figures[f"service_{kind}_ratio"] = statistics.median(
            costs["ours", kind] / costs["vxlan", kind] for costs in rounds
        )
    figures["service_ageing_ratio"] = statistics.median(
        costs["ours", "aged"] / costs["ours", "young"] for costs in rounds
    )
    return figures


def services_lines(figures: dict[str, float]) -> list[str]:
    """Format the results with their targets."""
    return [
        f"short connection through a service: {figures['service_connection_us']:.1f} µs of CPU time, "
        f"{figures['service_connection_ratio']:.2f}× that of plain VXLAN (target ≤ 1)",
        f"packet through a service beside {BYSTANDERS} containers on an aged bridge: "
        f"{figures['service_aged_us']:.1f} µs, {figures['service_aged_ratio']:.2f}× that of plain VXLAN (target ≤ 1), "
        f"{figures['service_ageing_ratio']:.2f}× that on a young bridge (≤ 1.15)",
    ]


def _round(programs: Path, paths: dict[Network, str]) -> dict[tuple[str, str], float]:
    """Return the CPU time in nanoseconds by network and kind. `paths` has the name of each network's bridge."""

    def cost(path: Network, traffic: str, count: int) -> float:
        return float(sh(str(programs / "cost"), path.source, path.target, path.address, traffic, str(count), SERVICE))

    costs = {}
    for path, bridge in paths.items():
        _set_ageing(path, bridge, YOUNG_S)
        # The server's ARP request is a broadcast, from which the bridge learns.
        inside(path.target, "ip", "neighbour", "flush", "all")
        costs[path.name, "young"] = cost(path, "udp", DATAGRAMS)
        _set_ageing(path, bridge, AGED_S)
    time.sleep(2 * AGED_S)
    for kind, traffic, count in (("aged", "udp", DATAGRAMS), ("connection", "connect", CONNECTIONS)):
        costs |= {(path.name, kind): cost(path, traffic, count) for path in paths}
    return costs


def _set_ageing(path: Network, bridge: str, seconds: int) -> None:
    sh("ip", "-n", path.hosts[0], "link", "set", bridge, "type", "bridge", "ageing_time", str(100 * seconds))


@contextmanager
def _networks() -> Iterator[dict[Network, str]]:
    """Yield both networks, with the name of each one's bridge."""
    try:
        with lab_of("services", ("A", "B"), ()) as lab:
            ours, peer = network_of(lab, "ours", "B"), vxlan_network()
            for number in range(BYSTANDERS):
                lab.add_container("A", f"x{number}")
                lab.attach("A", f"x{number}")
                _add_bystander(peer.hosts[0], number)
            exposed = lab.run("A", "weave", "expose")
            exposed.check_returncode()
            _add_service(ours, exposed.stdout.strip())
            sh("ip", "-n", peer.hosts[0], "address", "add", "10.99.0.254/24", "dev", "br0")
            _add_service(peer, "10.99.0.254")
            if not with_filters((ours, peer)):
                raise RuntimeError("plain VXLAN needs br_netfilter for services; run 'modprobe br_netfilter'")
            yield {ours: "weave", peer: "br0"}
    finally:
        remove_hosts()


def _add_bystander(host: str, number: int) -> None:
    container = f"{host}x{number}"
    sh("ip", "netns", "add", container)
    sh("ip", "-n", host, *f"link add x{number} master br0 mtu {MTU} up type veth peer eth0 netns {container}".split())
    sh("ip", "-n", container, "link", "set", "eth0", "up")


def _add_service(path: Network, gateway: str) -> None:
    host = f"/run/netns/{path.hosts[0]}"
    chain = f"type nat hook prerouting priority dstnat; ip daddr {SERVICE} dnat to {path.address};"
    inside(host, "nft", f"table ip proxy {{ chain services {{ {chain} }}; }}")
    inside(host, "sysctl", "-qw", "net.ipv4.ip_forward=1")
    inside(path.source, "ip", "route", "add", SERVICE, "via", gateway)
    # Router solicitations would refresh the bridge's entry.
    inside(path.target, "sysctl", "-qw", "net.ipv6.conf.all.disable_ipv6=1")
    inside(path.source, "ping", "-c2", "-W5", "-q", SERVICE)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as directory:
        compile_c("cost", Path(directory))
        print("\n".join(services_lines(services_figures(Path(directory)))))
