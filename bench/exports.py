"""Benchmarks an export on a network of the driver `weavenet` against one on the Docker network `weave`.

    python -m bench.exports

A client outside the overlay sends one TCP stream to a port of one host, which forwards it to a container on another.
Only the export that is being measured exists, so the rules of one do not slow down the other.
"""

import statistics

from bench.docker_dns import WEAVE, Host
from bench.figures import PORT, tcp_figures
from bench.named_networks import FLAT, NAMED, linked_hosts, start_container
from bench.networks import Network
from bench.size import sized
from tests.support.waiting import eventually

ROUNDS = sized(7, smallest=1)
SERVER, CLIENT = "198.18.9.5", "198.18.9.6"
CLIENT_NETWORK = f"""
ip netns add client
ip link add to-client type veth peer name eth0 netns client
ip addr add {SERVER}/30 dev to-client; ip link set to-client up
ip -n client addr add {CLIENT}/30 dev eth0; ip -n client link set eth0 up
"""


def exports_figures() -> dict[str, float]:
    """Return the median throughput of both exports in Gbit/s, and the median of their ratios."""
    with linked_hosts() as (server, home):
        server.run("sh", "-ec", CLIENT_NETWORK).check_returncode()
        targets = {network: start_container(home, network) for network in (NAMED, FLAT)}
        rounds = [[_throughput(server, network, *targets[network]) for network in targets] for _ in range(ROUNDS)]
    return {
        "export_named_tcp": statistics.median(named for named, _ in rounds),
        "export_flat_tcp": statistics.median(flat for _, flat in rounds),
        "export_tcp_ratio": statistics.median(named / flat for named, flat in rounds),
    }


def exports_line(figures: dict[str, float]) -> str:
    """Format the results."""
    return (
        f"export on a network of the driver weavenet: TCP {figures['export_named_tcp']:.2f} Gbit/s, "
        f"{figures['export_tcp_ratio']:.2f}× that of one on weave with {figures['export_flat_tcp']:.2f} (target ≥ 0.9)"
    )


def _throughput(server: Host, network: str, netns: str, address: str) -> float:
    """Export a container, measure one stream through the export in Gbit/s, and remove the export."""
    # The container listens only during the measurement, so it would fail a health check.
    options = (f"--network={network}", f"--to={address}", "--check=none")
    server.run(WEAVE, "service", "export", "bench", PORT, *options).check_returncode()
    rules = ("nft", "list", "table", "inet", "weave-services")
    eventually(lambda: address.encode() in server.run(*rules).stdout, "the export")
    path = Network(network, f"/proc/{server.pid}/root/run/netns/client", netns, SERVER, cables=())
    throughput = tcp_figures(path)["tcp"]
    server.run(WEAVE, "service", "rm", "bench").check_returncode()
    eventually(lambda: b"weave-edge" not in server.run("nft", "list", "tables").stdout, "the removal of its rules")
    return throughput


if __name__ == "__main__":
    print(exports_line(exports_figures()))
