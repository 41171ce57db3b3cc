"""Measures throughput, latency, CPU cost and memory on the networks that `make bench` compares.

Each call takes one sample on one network. `bench.run` samples all networks in turn, and repeats that for several
rounds. Samples are compared only within a round, because background load on a shared machine changes over time, but
affects the samples of one round about equally.
"""

import json
import os
import re
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from bench.networks import Network, sh
from tests.support import probe

PROBE = (sys.executable, probe.__file__)
PORT = "5500"
TCP_SECONDS = "1.5"
PINGS = 3000
DATAGRAMS = 40_000
ROUND_TRIPS = 20_000
STREAM_MIB = 400
FLOOD_MS = 600
FILTERS = "table ip bench { chain forward { type filter hook forward priority 0; ct state established accept; }; }"
SET_FEATURES = """
import sys
from pyroute2.ethtool.ioctl import IoctlEthtool
device = IoctlEthtool()
device.change_ifname(sys.argv[1])
features = device.get_features()
for name in sys.argv[3:]:
    features[name] = sys.argv[2] == "True"
device.set_features(features)
"""
TSO = ("tx-tcp-segmentation", "tx-tcp-ecn-segmentation", "tx-tcp-mangleid-segmentation", "tx-tcp6-segmentation")
SEGMENTS_MAX = 65_535
"""The default `gso_max_segs` of a device."""


@dataclass(slots=True)
class Figures:
    """The samples of all networks."""

    programs: Path
    """The directory of the compiled measurement programs."""
    values: dict[str, dict[str, list[float]]] = field(default_factory=dict)
    """By network and metric, one value per round."""

    def take(self, path: Network) -> None:
        """Take one sample of every metric on a network."""
        self._record(path.name, tcp_figures(path))
        self._record(path.name, round_trip(path))
        self._record(path.name, {"small": self._run("flood", path, str(FLOOD_MS))})
        if path.workers:
            # The other metrics are the per-packet CPU time of one thread, but here several processes share the work.
            self._record(path.name, {"resident": max(map(resident_mb, path.workers))})
            return
        self._record(path.name, {"pingpong": self._run("cost", path, "pingpong", str(ROUND_TRIPS))})

    def take_cpu_cost(self, path: Network, condition: str) -> None:
        """Sample the CPU cost per datagram and per KiB of TCP. `condition` is appended to the network's name."""
        self._record(path.name + condition, {"udp": self._run("cost", path, "udp", str(DATAGRAMS))})
        self._record(path.name + condition, {"bulk": self._run("cost", path, "tcp", str(STREAM_MIB))})

    def take_uncoalesced(self, path: Network) -> None:
        """Sample TCP throughput while the underlay has no segmentation or receive offload."""
        self._record(path.name, {f"uncoalesced {kind}": value for kind, value in tcp_figures(path).items()})

    def _run(self, program: str, path: Network, *arguments: str) -> float:
        return float(sh(str(self.programs / program), path.source, path.target, path.address, *arguments))

    def _record(self, name: str, figures: dict[str, float]) -> None:
        kinds = self.values.setdefault(name, {})
        for kind, value in figures.items():
            kinds.setdefault(kind, []).append(value)


def inside(netns: str, *args: str) -> str:
    """Run a command in a namespace."""
    return sh("nsenter", f"--net={netns}", *args)


def tcp_figures(path: Network, port: str = PORT, seconds: str = TCP_SECONDS) -> dict[str, float]:
    """Measure one TCP stream: its Gbit/s and, for a userspace datapath, the CPU seconds per GB at both ends.

    The client connects to `port`, which the path must forward to `PORT`.
    """
    before = sum(map(cpu_seconds, path.workers))
    with _server(path, "sink", PORT) as sink:
        inside(path.source, *PROBE, "pour", path.address, port, seconds)
        got = json.loads(sink.communicate(timeout=60)[0])
    figures = {"tcp": float(got["bytes"] * 8 / got["seconds"] / 1e9)}
    if path.workers:
        figures["cpu_per_gb"] = (sum(map(cpu_seconds, path.workers)) - before) / (got["bytes"] / 1e9)
    return figures


def round_trip(path: Network) -> dict[str, float]:
    """Measure the round-trip time of small datagrams: the median and the 99th percentile, in microseconds."""
    with _server(path, "echo", PORT, str(PINGS)) as echo:
        answer = json.loads(inside(path.source, *PROBE, "ask", path.address, PORT, str(PINGS)))
        echo.communicate(timeout=60)
    return {"rtt": float(answer["median_us"]), "p99": float(answer["p99_us"])}


@contextmanager
def _server(path: Network, *args: str) -> Iterator[subprocess.Popen[str]]:
    """Start a probe server in the target namespace, and wait until it is listening."""
    command = ("nsenter", f"--net={path.target}", *PROBE, *args)
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as server:
        assert server.stdout is not None
        server.stdout.readline()
        try:
            yield server
        finally:
            server.kill()


def with_filters(paths: tuple[Network, ...]) -> bool:
    """Enable br_netfilter and conntrack on every host, as on Docker hosts. Return whether the kernel supports it."""
    if not _filter_bridges(paths, is_on=True):
        return False
    for host in dict.fromkeys(host for path in paths for host in path.hosts):
        inside(f"/run/netns/{host}", "nft", FILTERS)
    return True


def without_filters(paths: tuple[Network, ...]) -> None:
    """Disable br_netfilter on every host. Some kernels enable it in every new namespace."""
    _filter_bridges(paths, is_on=False)


def _filter_bridges(paths: tuple[Network, ...], *, is_on: bool) -> bool:
    """Enable or disable br_netfilter, and return whether the kernel supports it."""
    for host in dict.fromkeys(host for path in paths for host in path.hosts):
        try:
            inside(f"/run/netns/{host}", "sysctl", "-qw", f"net.bridge.bridge-nf-call-iptables={int(is_on)}")
        except RuntimeError as error:
            print(f"  br_netfilter is not available: {error}", flush=True)
            return False
    return True


@contextmanager
def without_coalescing(paths: tuple[Network, ...]) -> Iterator[None]:
    """Limit packets between hosts to the MTU by disabling segmentation offload on the underlay devices.

    The receiver does not coalesce packets either, because GRO is off by default on veth devices.
    """
    _set_segments(paths, 1)
    try:
        yield
    finally:
        _set_segments(paths, SEGMENTS_MAX)


def _set_segments(paths: tuple[Network, ...], count: int) -> None:
    for path in paths:
        for host, device in path.cables:
            sh("ip", "-n", host, "link", "set", device, "gso_max_segs", str(count))
    # Packets that eBPF has encapsulated in VXLAN are segmented only if the device lacks tunnel offload.
    _set_features(paths, "tx-udp_tnl-segmentation", is_on=count > 1)


@contextmanager
def with_gro(paths: tuple[Network, ...]) -> Iterator[None]:
    """Let the underlay devices coalesce received packets. A veth device does that only if its peer has no TSO."""
    _set_features(paths, *TSO, is_on=False)
    _set_features(paths, "rx-gro", is_on=True)
    try:
        yield
    finally:
        _set_features(paths, "rx-gro", is_on=False)
        _set_features(paths, *TSO, is_on=True)


def _set_features(paths: tuple[Network, ...], *features: str, is_on: bool) -> None:
    for host, device in dict.fromkeys(cable for path in paths for cable in path.cables):
        inside(f"/run/netns/{host}", sys.executable, "-c", SET_FEATURES, device, str(is_on), *features)


def cpu_seconds(pid: int) -> float:
    """Return the CPU time that a process has used."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def resident_mb(pid: int) -> float:
    """Return the resident set size of a process."""
    match = re.search(r"VmRSS:\s+(\d+) kB", Path(f"/proc/{pid}/status").read_text())
    assert match
    return int(match[1]) / 1024
