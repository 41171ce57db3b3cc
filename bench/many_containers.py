"""Measures the CPU time and memory that one real agent needs for routine operations in a very large network.

    python -m bench.many_containers [HOSTS] [CONTAINERS]    # as root; the defaults are 1,000 and 30,000

The agent runs in one network namespace. This program runs in a second one, acts as the agent's only peer, and gossips
the state of all other hosts, which are synthetic (`bench.made_up_network`). Half of them run Compose projects, and the
others pods. The results are CPU times, so other load on the machine has little effect on them. A stall is the CPU time
that the agent uses between receiving a heartbeat and answering it.

Each host has 12 links, and each container one name and five labels. The agent has a history of 128 MiB, because the
default is too small for this network. The values in `docs/reference/figures.md` are the median of three runs. In those,
processing a container start on another host took 3.0 to 6.5 ms, at 20 starts per second.

The upper limit of about 60,000 containers is calculated: the eBPF maps hold 65,536 MAC addresses, and a new host must
receive all facts within 64 MiB.
"""

import asyncio
import json
import os
import re
import subprocess
import sys
import tempfile
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path

from adapters.tools.lab import kernel as lab_kernel
from adapters.tools.lab.file import parse
from adapters.tools.lab.hosts import Lab, peer_name
from bench.idle import processor_ns
from bench.made_up_network import LINK, MadeUpNetwork, Neighbour
from core.defaults import DNS_SERVER
from core.facts.types import put
from core.protocol.messages import Deltas
from core.types import PeerName

HOSTS, CONTAINERS = 1_000, 30_000
ATTACHES = 100
QUIET_S, QUIET_MS = 3, 40
"""A step is complete once the host uses less than `QUIET_MS` of CPU time within `QUIET_S`."""
STEP_MAX_S = 600
VIEWS = ("metrics", "healthz", "hosts", "report", "picture")
PING_INTERVAL_S = 0.05
LAB = """
[lab]
name = "many{pid}"
[[host]]
name = "A"
launch = ["--no-discovery", "--ipalloc-init", "consensus=1", "--history-size", "128"]
peers = []
[[host]]
name = "B"
launch = false
[[link]]
a = "A"
b = "B"
[[container]]
host = "A"
name = "a1"
"""
POLICY = {
    "apiVersion": "networking.k8s.io/v1",
    "kind": "NetworkPolicy",
    "metadata": {"name": "team"},
    "spec": {
        "podSelector": {},
        "ingress": [{"from": [{"namespaceSelector": {}, "podSelector": {"matchLabels": {"team": "t1"}}}]}],
    },
}


class Measurement:
    """One real agent, and the synthetic network that is gossiped to it."""

    def __init__(self, lab: Lab, hosts: int = HOSTS, containers: int = CONTAINERS) -> None:
        self._lab = lab
        self._network = MadeUpNetwork(
            PeerName(peer_name(lab.file.name, "A")), hosts, containers, docker_hosts=hosts // 2
        )
        self._neighbour = Neighbour(self._network, f"{lab.address('A', 'B')}:6783")

    async def run(self) -> None:
        """Run the benchmark and print the results."""
        print(f"{'':36}{'agent':>12}{'DNS server':>14}{'all processes':>16}{'agent peak':>16}")
        async with self._step("join the network"):
            neighbour = asyncio.create_task(self._neighbour.run())
            await self._until_last_name_resolves()
        await self._daily_work()
        async with self._step("the first network policy"):
            with tempfile.NamedTemporaryFile("w", buffering=1) as file:
                print(json.dumps(POLICY), file=file)
                await self._do("weave", "policy", "apply", file.name)
        await self._daily_work()
        neighbour.cancel()

    async def _daily_work(self) -> None:
        async with self._step("attach a container on another host", ATTACHES):
            for _ in range(ATTACHES):
                self._neighbour.send(Deltas((self._network.attach(),)))
                await asyncio.sleep(0.05)
            await self._until_last_name_resolves()
        async with self._step("detach and attach a local container"):
            for verb in ("detach", "attach"):
                await self._do("weave", verb, str(self._lab.namespace("A", "a1").path))
        async with self._step("a remote link goes down or up", 2):
            facts = self._network.store.delta_for(self._network.store.origins()[1], 0).facts
            key = next(fact.key for fact in facts if fact.key.startswith("link/"))
            for is_up in (False, True):
                self._neighbour.send(Deltas((self._network.write(1, put(key, replace(LINK, established=is_up))),)))
                await asyncio.sleep(QUIET_S)
        await self._views()
        await self._do("weave", "stop")
        async with self._step("start from the journal"):
            await self._do(*self._lab.launch_command("A"))
            await self._until_last_name_resolves()

    async def _views(self) -> None:
        for command in (("weave", "report"), ("weave", "status")):
            async with self._step(" ".join(command)):
                await self._do(*command)
        async with self._step("weave status on a terminal"):
            await self._do("script", "--quiet", "--return", "--command", "weave status", "/dev/null")
        for path in ("metrics", "picture"):
            async with self._step(f"GET /{path}"):
                await self._get(path)
        stall_ms, path = max([(await self._longest_stall_ms(path), path) for path in VIEWS])
        print(f"{f'longest stall (GET /{path})':36}{stall_ms:9.1f} ms", flush=True)

    async def _longest_stall_ms(self, path: str) -> float:
        agent, longest_ns = self._pid("adapters.agent"), 0
        view = asyncio.create_task(self._get(path))
        async with asyncio.timeout(STEP_MAX_S):
            while not view.done():
                before_ns = processor_ns(agent)
                await self._neighbour.ping()
                longest_ns = max(longest_ns, processor_ns(agent) - before_ns)
                await asyncio.sleep(PING_INTERVAL_S)
        await view
        return longest_ns / 1e6

    @asynccontextmanager
    async def _step(self, name: str, count: int = 1) -> AsyncIterator[None]:
        """Print the CPU time of the block, including the background work that it causes, and the memory afterwards."""
        before = self._spent_ms()
        async with asyncio.timeout(STEP_MAX_S):
            yield
            while True:
                after = self._spent_ms()
                await asyncio.sleep(QUIET_S)
                if (self._spent_ms() - after).total() < QUIET_MS:
                    break
        spent = after - before
        agent, names = self._pid("adapters.agent"), self._pid("adapters.dns_server")
        peak_mb = int(re.findall(r"VmHWM:\s+(\d+)", Path(f"/proc/{agent}/status").read_text())[0]) / 1024
        times = f"{spent[agent] / count:9.1f} ms{spent[names] / count:11.1f} ms"
        print(f"{name:36}{times}{sum(map(_proportional_mb, after)):13.0f} MB{peak_mb:13.0f} MB", flush=True)

    def _pid(self, module: str) -> int:
        return next(pid for pid in self._spent_ms() if module in Path(f"/proc/{pid}/cmdline").read_text())

    def _spent_ms(self) -> Counter[int]:
        spent = Counter[int]()
        for pid in lab_kernel.processes([self._lab.namespace("A")]):
            try:
                if "python" in Path(f"/proc/{pid}/cmdline").read_text():
                    spent[pid] = processor_ns(pid) // 1_000_000
            except FileNotFoundError, ProcessLookupError:
                # The process has exited.
                continue
        return spent

    async def _get(self, path: str) -> None:
        # No traffic reaches the synthetic hosts, so 503 is a valid result of the health check.
        flags = "-sS" if path == "healthz" else "-sSf"
        await self._do("curl", flags, "--noproxy", "*", f"http://127.0.0.1:6784/{path}")

    async def _do(self, *args: str) -> None:
        done = await asyncio.to_thread(self._lab.run, "A", *args)
        assert done.returncode == 0, done.stderr

    async def _until_last_name_resolves(self) -> None:
        command = ("dig", "+short", f"@{DNS_SERVER}", f"c{self._network.containers - 1}.weave.local")
        while True:
            if (await asyncio.to_thread(self._lab.run, "A.a1", *command)).stdout.startswith("10."):
                return
            await asyncio.sleep(1)


def _proportional_mb(pid: int) -> float:
    """Return the proportional set size of a process. Only one host runs here, so no other shares its pages."""
    return int(re.findall(r"^Pss:\s+(\d+) kB", Path(f"/proc/{pid}/smaps_rollup").read_text(), re.MULTILINE)[0]) / 1024


def main(arguments: list[str]) -> int:
    """Create the lab, and run this program again on its host B."""
    if arguments[:1] == ["--lab"]:
        asyncio.run(Measurement(Lab(parse(arguments[1])), *map(int, arguments[2:])).run())
        return 0
    text = LAB.format(pid=os.getpid())
    with Lab(parse(text), text=text, say=lambda _: None) as lab:
        lab.attach("A", "a1")
        command = (sys.executable, "-m", "bench.many_containers", "--lab", text, *arguments)
        return subprocess.run(lab.command("B", *command), check=False).returncode


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
