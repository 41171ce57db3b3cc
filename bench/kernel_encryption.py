"""Sets up the two kernel-encrypted networks that `make bench` compares: weavenet with IPsec ESP, and WireGuard.

A network is skipped if the kernel lacks its module. WireGuard carries only IP, so it is measured from host to host,
without a bridge or containers, which favours it. Both networks encrypt in kernel threads or softirqs, so compare their
throughput and latency, not their CPU cost per packet.
"""

import re
import shutil
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from adapters.tools.lab.hosts import Lab
from bench.networks import PASSWORD, READY_S, Network, lab_of, network_of, sh
from bench.peers import between_hosts, configure_wireguard, underlay_hosts, wait_until_connected

ESP, WIREGUARD = "ours with ESP", "kernel WireGuard"


@contextmanager
def kernel_encryption() -> Iterator[tuple[Network, ...]]:
    """Create the networks that this kernel supports, and print why any other is not measured."""
    with ExitStack() as stack:
        results = {
            ESP: _esp(stack.enter_context(lab_of("esp", ("A", "B"), ("--password", PASSWORD)))),
            WIREGUARD: _wireguard(Path(stack.enter_context(tempfile.TemporaryDirectory()))),
        }
        for name, result in results.items():
            if isinstance(result, str):
                print(f"  NOT MEASURED: {name}: {result}", flush=True)
        yield tuple(result for result in results.values() if isinstance(result, Network))


def _esp(lab: Lab) -> Network | str:
    """Return the network once it uses the encrypted fast datapath, or else the agent's reason."""
    deadline = time.monotonic() + READY_S
    while True:
        status = lab.run("A", "weave", "status", "connections").stdout.strip()
        if re.search(r"established encrypted +fastdp ", status):
            return network_of(lab, ESP, "B")
        if "no ESP in this kernel" in status:
            return "this kernel has no ESP"
        if time.monotonic() > deadline:
            return f"no encrypted fast datapath after {READY_S:.0f} s: {status}"
        time.sleep(0.2)


def _wireguard(directory: Path) -> Network | str:
    if shutil.which("wg") is None:
        return "wg is not installed"
    hosts = underlay_hosts("k")
    try:
        for host in hosts:
            sh("ip", "-n", host, "link", "add", "wg0", "type", "wireguard")
    except RuntimeError as error:
        return f"this kernel has no WireGuard ({error})"
    configure_wireguard(directory, dict.fromkeys(hosts, "wg0"))
    return wait_until_connected(between_hosts(WIREGUARD, hosts, []))
