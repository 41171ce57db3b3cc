"""Compares TCP between containers over a punched link with TCP over an ordinary encrypted sleeve.

    python -m bench.punched_link    # as root

Both networks have two homes behind Linux NATs, so their packets pass the same routers. For the ordinary link, a router
forwards the ports. The two are measured in turn, and the result is the median of the ratios of all rounds.

With version 0.16, on the machine of `docs/reference/figures.md`, the punched link was 1.02 times as fast, in nine
rounds.
"""

import statistics
import time

from adapters.tools.lab.hosts import Lab
from bench.figures import tcp_figures
from bench.networks import network_of, sh
from bench.size import sized
from tests.support.labs import quiet_lab
from tests.support.two_homes import DROPS, NAT_OF_B, has_punched_link, two_homes
from tests.support.waiting import eventually

ROUNDS = sized(9, smallest=1)
SETTLE_S = sized(5.0, smallest=1.0)
"""Time for the routes to move, and for the sleeve to discover the path MTU."""
TARGET = 0.9
FORWARD_PORTS = (
    "add chain ip router ports { type nat hook prerouting priority -100; }",
    "add rule ip router ports iifname to-ispB meta l4proto { tcp, udp } th dport 6783 dnat to 192.168.7.12",
    "insert rule inet router through ct status dnat accept",
)


def measure_rounds() -> list[tuple[float, float]]:
    """Return the Gbit/s of the ordinary and of the punched link in each round."""
    with (
        quiet_lab(two_homes("bench-forwarded", (DROPS, DROPS), options=("--no-fastdp",))) as forwarded,
        quiet_lab(two_homes("bench-punched", (DROPS, DROPS), options=("--no-fastdp", "--hole-punching"))) as punched,
    ):
        for command in FORWARD_PORTS:
            sh(*forwarded.command("routerB", "nft", command))
        forwarded.run("A", "weave", "connect", NAT_OF_B)
        eventually(lambda: _has_sleeve_to_b(forwarded), "an ordinary link")
        eventually(lambda: has_punched_link(punched), "a punched link")
        time.sleep(SETTLE_S)
        ordinary_path, punched_path = network_of(forwarded, "forwarded", "B"), network_of(punched, "punched", "B")
        return [(tcp_figures(ordinary_path)["tcp"], tcp_figures(punched_path)["tcp"]) for _ in range(ROUNDS)]


def main() -> None:
    """Run the benchmark and print the results."""
    rounds = measure_rounds()
    ordinary, punched = map(statistics.median, zip(*rounds, strict=True))
    ratio = statistics.median(punched_rate / ordinary_rate for ordinary_rate, punched_rate in rounds)
    print(f"TCP over an ordinary encrypted sleeve: {ordinary:.2f} Gbit/s")
    print(f"TCP over a punched link: {punched:.2f} Gbit/s, {ratio:.2f} times as fast (target ≥ {TARGET})")


def _has_sleeve_to_b(lab: Lab) -> bool:
    lines = lab.run("A", "weave", "status", "connections").stdout.splitlines()
    return any("established" in line and " sleeve " in line and "(B)" in line for line in lines)


if __name__ == "__main__":
    main()
