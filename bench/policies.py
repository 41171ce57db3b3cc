"""Measures how much CPU time network policy enforcement adds to each packet.

    python -m bench.policies    # as root

Two configurations are compared with a baseline without policies: one policy, and 1,000 policies for 5,000 pods. Each is
measured between containers on one host, and across two hosts. The configurations alternate on the same hosts for
several rounds, and are compared only within a round, so that background load affects them equally.
"""

import os
import statistics
import sys
import tempfile
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

from bench.networks import MTU, PREFIX, Network, compile_c, sh
from bench.size import sized
from core.kernel.objects import (
    Bridge,
    BroadcastTree,
    ContainerAddress,
    ContainerLinkUp,
    ContainerVeth,
    Done,
    Identity,
    KernelObject,
    NextHop,
    Op,
    Unchanged,
    Verb,
    VxlanPort,
)
from core.kernel.policy_objects import PolicyChange, PolicyPort
from core.policy.compiler import Tables
from core.policy.equivalence_classes import Workload
from core.policy.parse_network_policy import policy_of
from core.types import ShortId, address_of
from datapath.driver import KernelDriver

PORT = 6784
ROUNDS = sized(11, smallest=1)
COUNTS = {"udp": 40_000, "pingpong": 20_000, "tcp": 400}
"""The amount of each kind of traffic: datagrams, round trips and MiB."""
VARIANTS = {"one": (1, 3), "many": (1_000, 5_000)}
"""The numbers of policies and pods. Only the first three pods are real; the others exist only in the tables."""
UNDERLAY = "198.19.97"


class _Host:
    """A host with a kernel driver, and a thread that runs in its network namespace."""

    def __init__(self, number: int) -> None:
        self.number, self.name = ShortId(number), f"{PREFIX}p{number}"
        sh("ip", "netns", "add", self.name)
        self._thread = ThreadPoolExecutor(1, initializer=self._enter)
        self._driver = self._thread.submit(lambda: KernelDriver("weave", PORT)).result()

    def _enter(self) -> None:
        fd = os.open(f"/run/netns/{self.name}", os.O_RDONLY)
        os.setns(fd, os.CLONE_NEWNET)
        os.close(fd)

    def do(self, verb: Verb, *items: KernelObject) -> None:
        for item in items:
            result = self._thread.submit(self._driver.execute, Op(verb, item)).result()
            if result not in (Done(), Unchanged()):
                raise RuntimeError(f"{item}: {result}")

    def close(self) -> None:
        self._thread.submit(self._driver.close).result()
        self._thread.shutdown()


def main() -> int:
    """Run the benchmark and print the results. Return the exit status."""
    if os.geteuid():
        print("bench: network namespaces need root", file=sys.stderr)
        return 1
    with tempfile.TemporaryDirectory() as directory:
        compile_c("cost", Path(directory))
        print("\n".join(policies_lines(policies_figures(Path(directory)))))
    return 0


def policies_figures(programs: Path) -> dict[str, float]:
    """Return the CPU cost relative to the same path without policies, by variant, path and kind of traffic."""
    ratios: dict[str, list[float]] = {}
    with _hosts() as (hosts, paths):
        variants = {name: _tables(*size) for name, size in VARIANTS.items()}
        for _ in range(ROUNDS):
            plain = _costs(programs, paths)
            for name, tables in variants.items():
                with _enforced(hosts, tables):
                    for figure, cost in _costs(programs, paths).items():
                        ratios.setdefault(f"policies_{name}_{figure}", []).append(cost / plain[figure])
    return {name: statistics.median(values) for name, values in ratios.items()}


def policies_lines(figures: dict[str, float]) -> list[str]:
    """Format the results with their targets."""
    lines = []
    for name, (policies, pods) in VARIANTS.items():
        costs = (
            f"{kind} {figures[f'policies_{name}_here_{kind}']:.2f}× on one host, "
            f"{figures[f'policies_{name}_elsewhere_{kind}']:.2f}× on two"
            for kind in COUNTS
        )
        lines.append(f"{policies} policies, {pods} pods, CPU cost per packet (target ≤ 1.10): {'; '.join(costs)}")
    return lines


def _costs(programs: Path, paths: tuple[Network, ...]) -> dict[str, float]:
    return {
        f"{path.name}_{kind}": float(
            sh(str(programs / "cost"), path.source, path.target, path.address, kind, str(count))
        )
        for path in paths
        for kind, count in COUNTS.items()
    }


def _address(number: int) -> str:
    return f"10.32.{number // 250}.{number % 250 + 1}"


def _tables(policies: int, pods: int) -> Tables:
    """Return the tables for policies that each allow one application to connect to another. All pods are selected."""
    tables = Tables()
    for number in range(policies):
        spec = {
            "podSelector": {"matchLabels": {"app": str(number)}},
            "ingress": [{"from": [{"podSelector": {"matchLabels": {"calls": str(number)}}}]}],
            "egress": [{"to": [{"podSelector": {"matchLabels": {"app": str(number)}}}]}],
            "policyTypes": ["Ingress", "Egress"],
        }
        head = {"kind": "NetworkPolicy", "apiVersion": "networking.k8s.io/v1"}
        policy = policy_of({**head, "metadata": {"namespace": "bench", "name": str(number)}, "spec": spec})
        tables.set_policy(policy.title, policy)
    for number in range(pods):
        app = str(number % policies if number > 2 else 0)
        pod = Workload("bench", (("app", app), ("calls", app)), (), (address_of(_address(number)),))
        tables.set_workload(("host", str(number)), pod, is_local=number < 3)
    tables.refresh()
    return tables


@contextmanager
def _enforced(hosts: tuple[_Host, _Host], tables: Tables) -> Iterator[None]:
    """Enforce the policies for the duration of the block."""
    entries = tuple(tables.entries.values())
    rules_first = tuple(sorted(entries, key=lambda entry: entry.key[0] != "rule"))
    ports = []
    for number in range(3):
        sets = tables.sets_of(("host", str(number)))
        port = PolicyPort(f"c{number}", "eth0", f"vethwepl{number}", sets.into, sets.out_of, (_address(number),))
        ports.append((hosts[number // 2], port))
    for host in hosts:
        host.do(Verb.CHANGE, PolicyChange(rules_first, ()))
    for host, port in ports:
        host.do(Verb.CREATE, port)
    try:
        yield
    finally:
        for host, port in ports:
            host.do(Verb.REMOVE, port)
        for host in hosts:
            host.do(Verb.CHANGE, PolicyChange((), entries))


@contextmanager
def _hosts() -> Iterator[tuple[tuple[_Host, _Host], tuple[Network, ...]]]:
    """Yield two hosts, with two containers and one respectively, and the paths from the first container."""
    hosts: list[_Host] = []
    closing: list[Callable[[], None]] = []
    names = tuple(f"{PREFIX}pc{number}" for number in range(3))
    try:
        for number in (1, 2):
            hosts.append(_Host(number))
            closing.append(hosts[-1].close)
        one, other = hosts
        sh("ip", "link", "add", "up0", "netns", one.name, "type", "veth", "peer", "name", "up0", "netns", other.name)
        for host, neighbour in ((one, other), (other, one)):
            sh("ip", "-n", host.name, "addr", "add", f"{UNDERLAY}.{host.number}/24", "dev", "up0")
            sh("ip", "-n", host.name, "link", "set", "up0", "up")
            host.do(
                Verb.CREATE,
                Bridge("weave", f"02:00:00:00:03:{host.number:02x}", MTU),
                VxlanPort(f"vxlan-{PORT}", PORT, MTU, "weave"),
                Identity(host.number),
                NextHop(neighbour.number, neighbour.number, f"{UNDERLAY}.{neighbour.number}", PORT),
                BroadcastTree(host.number, None, ((neighbour.number, f"{UNDERLAY}.{neighbour.number}"),)),
                BroadcastTree(neighbour.number, f"{UNDERLAY}.{neighbour.number}", ()),
            )
        for number, name in enumerate(names):
            sh("ip", "netns", "add", name)
            path, container = f"/run/netns/{name}", f"c{number}"
            hosts[number // 2].do(
                Verb.CREATE,
                ContainerVeth(container, "eth0", f"vethwepl{number}", path, f"02:00:00:00:04:{number:02x}", MTU),
                ContainerAddress(container, "eth0", path, f"{_address(number)}/12"),
                ContainerLinkUp(container, "eth0", path),
            )
        targets = (("here", 1), ("elsewhere", 2))
        source = f"/run/netns/{names[0]}"
        networks = tuple(Network(name, source, f"/run/netns/{names[at]}", _address(at), ()) for name, at in targets)
        for network in networks:
            sh("nsenter", f"--net={source}", "ping", "-c2", "-W2", "-q", network.address)
        yield (one, other), networks
    finally:
        for close in closing:
            close()
        for name in (*names, *(host.name for host in hosts)):
            if Path(f"/run/netns/{name}").exists():
                sh("ip", "netns", "del", name)


if __name__ == "__main__":
    sys.exit(main())
