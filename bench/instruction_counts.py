"""Counts the instructions that encrypted traffic between two containers takes: `instruction_counts.py DIRECTORY`.

It runs in a guest whose clock advances by one nanosecond per instruction, which `tests.machines.encryption_benchmark`
boots. DIRECTORY contains the compiled `busy_time`, and receives `counts.json`. The counts cover both hosts, including
their kernel workers and agents.
"""

from __future__ import annotations

import json
import re
import statistics
import sys
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

from adapters.command.lab import kernel as lab_kernel
from adapters.command.lab.hosts import Lab
from adapters.shared import agent_client
from bench.encrypted_peers import docker_overlay, in_batches, like_a_docker_host, wireguard
from bench.figures import inside
from bench.networks import PASSWORD, Network, lab_of, network_of, sh
from bench.peers import wait_for, wait_until_connected

COUNTS = {"tcp": 2 << 20, "udp": 512, "pingpong": 128}
"""The bytes, datagrams and round trips of one round."""
ROUNDS = 3
HOSTS = ("A", "B")
BLOCK_ESP = "table ip no-esp { chain input { type filter hook input priority 0; meta l4proto esp drop; }; }"


def main() -> None:
    """Measure each network, and write the median of its rounds."""
    directory = Path(sys.argv[1])
    counts: dict[str, dict[str, float]] = {}
    for network in networks():
        wait_until_connected(network)
        counts[network.name] = {}
        for kind, count in COUNTS.items():
            args = (network.source, network.target, network.address, kind, str(count), str(ROUNDS))
            rounds = sh(str(directory / "busy_time"), *args).split()
            print(network.name, kind, *rounds, flush=True)
            counts[network.name][kind] = statistics.median(map(float, rounds))
    (directory / "counts.json").write_text(json.dumps(counts, indent=1))


def networks() -> Iterator[Network]:
    """Yield each network while it is ready. `esp4_offload` is last, because it changes all IPsec in the guest."""
    yield like_a_docker_host(docker_overlay())
    routed = like_a_docker_host(wireguard())
    yield routed
    with in_batches(routed):
        yield replace(routed, name="WireGuard, batched")
    with lab_of("esp", HOSTS, ("--no-dns", "--password", PASSWORD)) as lab:
        ours = like_a_docker_host(network_of(lab, "weavenet, ESP", "B"))
        _wait_for_transport(lab, "fastdp")
        yield ours
        _on_both(ours, "nft", BLOCK_ESP)
        _wait_for_transport(lab, "sleeve")
        yield replace(ours, name="weavenet, sleeve")
        sh("modprobe", "esp4_offload")
        # Only new security associations get the full effect. The agents replace those that disappear.
        _on_both(ours, "ip", "xfrm", "state", "flush")
        _on_both(ours, "nft", "delete table ip no-esp")
        _wait_for_transport(lab, "fastdp")
        yield replace(ours, name="weavenet, ESP with esp4_offload")


def _on_both(network: Network, *args: str) -> None:
    for host in network.hosts:
        inside(f"/run/netns/{host}", *args)


def _wait_for_transport(lab: Lab, transport: str) -> None:
    def uses(host: str) -> bool:
        # Starting `weave` would take seconds of emulation for each poll.
        status = agent_client.query(
            lab_kernel.directory(lab.file.name, host) / "run/control.sock", "/status/connections"
        )
        return re.search(rf"established encrypted +{transport} ", status) is not None

    wait_for(lambda: all(map(uses, HOSTS)), f"the encrypted {transport}")


if __name__ == "__main__":
    main()
