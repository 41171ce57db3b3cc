"""Measures how many bytes an idle or nearly idle link sends, which is what a metered line costs.

    python -m bench.metered

Each network joins two hosts, and is measured twice: with one ping every two seconds, like a health check, and idle.
The figures are the IP bytes on the underlay in both directions, extrapolated to 30 days. wireguard-go sends a keepalive
every 25 s, as it must behind a NAT. All networks run at the same time, because bytes do not depend on the load.

Each measurement takes two minutes. With hole punching, a pair that stays relayed spends less than 5 MB a month on
attempts, and one with a peer that stays down less than 100 MB. Ordinary dials of that peer add about 50 MB, or 120 MB
with IPv6.
"""

import json
import subprocess
import time
from contextlib import ExitStack

from bench.figures import inside
from bench.networks import LAUNCH, Network, lab_of, network_of, remove_hosts, sh
from bench.peers import peers, wait_until_connected
from bench.size import sized

SETTLE_S, MEASURE_S = sized((30.0, 120.0), smallest=(1.0, 2.0))
"""The measurement covers whole periods of the rarest probes, which are sent once a minute."""
PING_S = 2
KEEPALIVE_S = 25
MONTH_S = 30 * 86_400
ETHERNET_SIZE = 14
TARGET_GB = 3.2
WIREGUARD = "wireguard-go"
LAUNCHES = {"fastdp": LAUNCH["ours"], "encrypted sleeve": LAUNCH["sealed sleeve"]}


def metered_figures() -> dict[str, float]:
    """Return the gigabytes per month of each network, with pings and idle."""
    with ExitStack() as stack:
        stack.callback(remove_hosts)
        networks = [
            wait_until_connected(
                network_of(stack.enter_context(lab_of(f"metered {name.split()[-1]}", ("A", "B"), launch)), name, "B")
            )
            for name, launch in LAUNCHES.items()
        ]
        for network in stack.enter_context(peers(only=WIREGUARD)):
            _send_keepalives(network)
            networks.append(network)
        with ExitStack() as pings:
            for network in networks:
                command = ("nsenter", f"--net={network.source}", "ping", "-q", f"-i{PING_S}", network.address)
                pings.callback(pings.enter_context(subprocess.Popen(command, stdout=subprocess.DEVNULL)).terminate)
            figures = _measure(networks, "pings")
        return figures | _measure(networks, "idle")


def metered_lines(figures: dict[str, float]) -> list[str]:
    """Format the results."""
    return [
        f"{name}, GB per month: {figures[_key(name, 'pings')]:.2f} with a ping every {PING_S} s"
        f"{f' (target ≤ {TARGET_GB})' if name in LAUNCHES else ''}, {figures[_key(name, 'idle')]:.2f} idle"
        for name in (*LAUNCHES, WIREGUARD)
        if _key(name, "idle") in figures
    ]


def _measure(networks: list[Network], load: str) -> dict[str, float]:
    time.sleep(SETTLE_S)
    begin_s, before = time.monotonic(), [_ip_bytes(network) for network in networks]
    time.sleep(MEASURE_S)
    months = (time.monotonic() - begin_s) / MONTH_S
    return {
        _key(network.name, load): (_ip_bytes(network) - size) / months / 1e9
        for network, size in zip(networks, before, strict=True)
    }


def _key(name: str, load: str) -> str:
    return f"metered_{name.replace(' ', '_')}_{load}_gb"


def _ip_bytes(network: Network) -> int:
    """Return the bytes that have crossed a network's underlay link, without the Ethernet headers."""
    host, device = network.cables[0]
    counters = json.loads(sh("ip", "-n", host, "-s", "-j", "link", "show", "dev", device))[0]["stats64"]
    return sum(counters[way]["bytes"] - ETHERNET_SIZE * counters[way]["packets"] for way in ("rx", "tx"))


def _send_keepalives(network: Network) -> None:
    """Make the first host of a WireGuard network keep a NAT mapping alive."""
    routes = json.loads(inside(network.source, "ip", "-j", "route", "get", network.address))
    device = routes[0]["dev"]
    peer = inside(network.source, "wg", "show", device, "peers").strip()
    inside(network.source, "wg", "set", device, "peer", peer, "persistent-keepalive", str(KEEPALIVE_S))


if __name__ == "__main__":
    print("\n".join(metered_lines(metered_figures())))
