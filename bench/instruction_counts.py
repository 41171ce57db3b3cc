"""Counts the instructions that encrypted traffic between two containers takes: `instruction_counts.py DIRECTORY`.

It runs in a guest whose clock advances by one nanosecond per instruction, which `tests.machines.encryption_benchmark`
boots. DIRECTORY contains the compiled `busy_time`, and receives `counts.json`. The counts cover both hosts, including
their kernel workers and agents.
"""

import json
import re
import statistics
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

from adapters.shared import agent_client
from adapters.tools.lab import kernel as lab_kernel
from adapters.tools.lab.hosts import Lab
from bench.encrypted_peers import docker_overlay, in_batches, like_a_docker_host, wireguard
from bench.figures import inside
from bench.networks import PASSWORD, Network, lab_of, network_of, sh
from bench.peers import wait_for, wait_until_connected
from datapath.cpu_features import CPU_INFO, has_aes_instructions
from datapath.sleeve.aead import is_aegis_fast

COUNTS = {"tcp": 2 << 20, "udp": 512, "pingpong": 128}
"""The bytes, datagrams and round trips of one round."""
ROUNDS = 3
ESP, SLEEVE = "weavenet, ESP", "weavenet, sleeve"
"""The rows with the ciphers that weavenet chooses on this CPU."""
FORCED = ", forced to "
"""Separates one of these names from a cipher that weavenet does not choose."""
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
    esp_has_aes, sleeve_has_aes = has_aes_instructions(), is_aegis_fast()
    for with_aes in (not esp_has_aes, esp_has_aes):
        esp = ESP if with_aes == esp_has_aes else ESP + FORCED + ("AES-GCM" if with_aes else "ChaCha20")
        sleeve = SLEEVE if with_aes == sleeve_has_aes else SLEEVE + FORCED + ("AEGIS" if with_aes else "ChaCha20")
        with _reported_cpu_flags("aes avx" if with_aes else ""):
            yield from _weavenet(esp, sleeve)


@contextmanager
def _reported_cpu_flags(flags: str) -> Iterator[None]:
    """Make agents choose their ciphers for these flags. The kernel and libsodium still see the real CPU."""
    file = Path("/run/cpuinfo")
    file.write_text(f"flags: {flags}\n")
    sh("mount", "--bind", str(file), str(CPU_INFO))
    try:
        yield
    finally:
        sh("umount", str(CPU_INFO))


def _weavenet(esp: str, sleeve: str) -> Iterator[Network]:
    with lab_of("esp", HOSTS, ("--no-dns", "--password", PASSWORD)) as lab:
        ours = like_a_docker_host(network_of(lab, esp, "B"))
        _wait_for_transport(lab, "fastdp")
        yield ours
        _on_both(ours, "nft", BLOCK_ESP)
        _wait_for_transport(lab, "sleeve")
        yield replace(ours, name=sleeve)
        if esp != ESP:
            return
        sh("modprobe", "esp4_offload")
        # Only new security associations get the full effect. The agents replace those that disappear.
        _on_both(ours, "ip", "xfrm", "state", "flush")
        _on_both(ours, "nft", "delete table ip no-esp")
        _wait_for_transport(lab, "fastdp")
        yield replace(ours, name=f"{ESP} with esp4_offload")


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
