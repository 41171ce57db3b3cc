"""`make demo`: starts a three-host network on this machine, and demonstrates the main features with live checks.

The hosts are network namespaces, connected in a line (A – B – C). The checks cover unicast, broadcast, multicast and
DNS between containers, forwarding while an agent is killed and restarted, and recovery from a partition. Each check
prints ✓ or ✗. The exit status is 0 only if all checks pass and the cleanup leaves nothing behind.
"""

import contextlib
import json
import os
import re
import signal
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import FrameType

from adapters.shared.agent_process import running_pid
from adapters.tools.lab import kernel as lab_kernel
from adapters.tools.lab.file import LabError, load
from adapters.tools.lab.hosts import Lab
from tests.support import probe

LAB_FILE = Path(__file__).resolve().parent.parent / "docs" / "tutorial" / "demo.toml"
PROBE = (sys.executable, probe.__file__)
HOSTS = ("A", "B", "C")
DEVICE = "ethwe"
GROUP = "224.1.2.3"
BROADCAST = "255.255.255.255"
PORT = 5300
TIMEOUT_S = 300.0
"""The limit for one step. It takes seconds, or minutes in User-Mode Linux on a busy machine."""
POLL_S = 0.2
# Longer than any relay delay, so that late duplicates are counted too.
SETTLE_S = 0.5
TCP_SECONDS = 3
# How long the ping runs before and after a disruption.
STRIKE_AFTER_S = 1.0
SLOW_RESTART_S = 50.0
"""With the time before it, a longer restart may outlast the routes of the other hosts."""
IS_VERBOSE = os.environ.get("VERBOSE", "") not in ("", "0")
IN_GUEST = "WEAVE_DEMO_IN_GUEST"
"""The environment variable that `in_guest.py` sets."""
IS_IN_GUEST = IN_GUEST in os.environ
PINGS_PER_S = 20 if IS_IN_GUEST else 1_000
"""The guest has one slow CPU. More pings would delay B's restart beyond the minute for which A keeps its routes."""
CONCLUSION = """
All checks passed in {seconds:.0f} s. Containers on three hosts reach each other by address and by name, without a
central server. Packets flow while an agent is down. Both sides of a partition keep working, and merge when it heals.

Next:  make demo VERBOSE=1   also shows the output of 'weave status' on each host
       make demo-sim         a partition in the simulator, with a timeline of every message
       README.md             two containers on your own hosts"""
WITH_PRIVILEGES = """\
       make demo-compose     two Compose projects on three Docker hosts, through a partition and a power cut
       make play             the same hosts stay running, with the web UI"""


class Demo:
    """One run of the demo: the lab, its containers' addresses, and the checks that have failed so far."""

    def __init__(self, lab: Lab) -> None:
        """`lab` must already be running."""
        self.lab = lab
        self.failures: list[str] = []
        self.addresses: dict[str, str] = {}

    def run(self) -> None:
        """Run all steps in order."""
        self.underlay()
        self.converge("the agents have discovered each other and divided the IP range")
        if IS_VERBOSE:
            self.show()
        self.read_addresses()
        title("One Ethernet switch")
        self.ping_all("every container reaches every other")
        self.ping_name("c1")
        self.flood()
        self.stream()
        title(f"B's agent is deliberately killed while A pings C through B {PINGS_PER_S:,} times a second")
        self.strike("its processes are killed", self.kill_agent)
        self.strike("it starts again", lambda: self.lab.launch("B"))
        self.converge("the agents have reconverged")
        self.partition()

    # -- checks ------------------------------------------------------------------------------------------------------

    def check(self, text: str, is_so: bool, detail: str = "") -> None:
        """Print the result of a check, and record it if it failed."""
        print(f"  {'✓' if is_so else '✗'} {text}{f': {detail}' if detail else ''}", flush=True)
        if not is_so:
            self.failures.append(text)

    def underlay(self) -> None:
        """Check that A and C have no direct underlay path."""
        near = self.lab.run("A", "ping", "-c1", "-W1", self.lab.address("B", "A")).returncode
        far = self.lab.run("A", "ping", "-c1", "-W1", self.lab.address("C", "B")).returncode
        self.check("A and C have no direct link, so B must relay their packets", near == 0 and far != 0)

    def converge(self, text: str) -> None:
        """Wait until all hosts report the same, complete topology."""
        begin = time.monotonic()
        views = self.wait_for_views(lambda current: has_converged(current) and are_equal(current))
        self.check(text, has_converged(views) and are_equal(views), f"{time.monotonic() - begin:.1f} s")

    def show(self) -> None:
        """Print the output of the status commands on each host."""
        for args in (("status",), ("status", "connections"), ("status", "peers"), ("status", "ipam"), ("ps",)):
            title(f"weave {' '.join(args)}")
            for host in HOSTS:
                done = self.lab.run(host, "weave", *args, timeout_s=TIMEOUT_S)
                print(f"  [{host}]\n{done.stdout.strip()}", flush=True)
                if done.returncode or not done.stdout.strip():
                    self.check(f"weave {' '.join(args)} on {host}", False, done.stderr.strip() or "no output")

    def read_addresses(self) -> None:
        """Read the addresses from the containers' interfaces instead of relying on the agent."""
        for container in self.lab.file.containers:
            name = f"{container.host}.{container.name}"
            shown = self.lab.run(name, "ip", "-4", "-o", "addr", "show", "dev", DEVICE).stdout
            match = re.search(r"inet ([0-9.]+)/", shown)
            if match is None:
                raise LabError(f"container {name} has no address on {DEVICE}")
            self.addresses[name] = match[1]

    def ping_all(self, text: str) -> None:
        """Ping every container from every other, concurrently."""
        pairs = [(a, b) for a in self.addresses for b in self.addresses if a != b]
        # Without a deadline, ping gives its last reply only one interval, which a busy machine can exceed.
        running = [(a, b, self.lab.start(a, "ping", "-n", "-c3", "-i0.2", "-w30", self.addresses[b])) for a, b in pairs]
        lost = []
        for a, b, process in running:
            output, _ = process.communicate(timeout=TIMEOUT_S)
            answered = set(re.findall(r"icmp_seq=(\d+) ttl", output))
            if not {"1", "2", "3"} <= answered or "duplicates" in output:
                lost.append(f"{a}→{b}")
        self.check(f"{text} ({len(pairs)} pairs)", not lost, f"failed: {' '.join(lost)}" if lost else "0 lost")

    def ping_name(self, name: str) -> None:
        """Ping a container on C by its DNS name, from A."""
        until, address = time.monotonic() + TIMEOUT_S, self.addresses[f"C.{name}"]
        while (done := self.lab.run("A.a1", "ping", "-c1", "-W1", name)).returncode and time.monotonic() < until:
            time.sleep(POLL_S)
        is_answered = done.returncode == 0 and f"({address})" in done.stdout
        self.check(
            f"'ping {name}' on A resolves and reaches that container on C", is_answered, done.stderr.strip() or address
        )

    def flood(self) -> None:
        """Send one broadcast and one multicast from each container. All others must receive each exactly once."""
        listeners = {p: self.lab.start(p, *PROBE, "listen", GROUP, str(PORT), DEVICE) for p in self.addresses}
        for listener in listeners.values():
            assert listener.stdout is not None
            listener.stdout.readline()
        for sender in self.addresses:
            for kind, target in (("broadcast", BROADCAST), ("multicast", GROUP)):
                done = self.lab.run(sender, *PROBE, "say", target, str(PORT), DEVICE, f"{kind} {sender}")
                if done.returncode:
                    self.check(f"{sender} sends a {kind}", False, done.stderr.strip())
        time.sleep(SETTLE_S)
        received = {}
        for receiver, listener in listeners.items():
            listener.terminate()
            output, errors = listener.communicate(timeout=TIMEOUT_S)
            received[receiver] = json.loads(output) if output.strip() else {"nothing": errors}
        for kind in ("broadcast", "multicast"):
            wrong = [
                f"{sender}→{receiver}: {received[receiver].get(f'{kind} {sender}', 0)} copies"
                for receiver in self.addresses
                for sender in self.addresses
                if sender != receiver and received[receiver].get(f"{kind} {sender}", 0) != 1
            ]
            pairs = len(self.addresses) * (len(self.addresses) - 1)
            text = f"each {kind} arrives exactly once at every other container ({pairs} pairs)"
            self.check(text, not wrong, "; ".join(wrong))

    def stream(self) -> None:
        """Stream TCP from A to C, relayed by B's kernel."""
        sink = self.lab.start("C.c1", *PROBE, "sink", str(PORT))
        assert sink.stdout is not None
        sink.stdout.readline()
        done = self.lab.run(
            "A.a1", *PROBE, "pour", self.addresses["C.c1"], str(PORT), str(TCP_SECONDS), timeout_s=TIMEOUT_S
        )
        if done.returncode:
            sink.kill()
            self.check("TCP streams from A to C", False, done.stderr.strip().splitlines()[-1])
            return
        output, _ = sink.communicate(timeout=TIMEOUT_S)
        got = json.loads(output)
        rate = got["bytes"] * 8 / got["seconds"] / 1e9
        # The speed of User-Mode Linux says nothing about real hosts.
        detail = "" if IS_IN_GUEST else f"{rate:.2f} Gbit/s over two hops"
        self.check("TCP streams from A to C", got["bytes"] > 0, detail)

    def strike(self, what: str, act: Callable[[], object]) -> None:
        """Disrupt B during a continuous ping from A to C, and count the lost packets."""
        ping = self.lab.start("A.a1", "ping", "-n", "-i", str(1 / PINGS_PER_S), self.addresses["C.c1"])
        with ThreadPoolExecutor(1) as pool:
            assert ping.stdout is not None
            ping.stdout.readline()
            reading = pool.submit(ping.stdout.read)
            try:
                time.sleep(STRIKE_AFTER_S)
                begin = time.monotonic()
                act()
                duration_s = time.monotonic() - begin
                time.sleep(STRIKE_AFTER_S)
            finally:
                ping.send_signal(signal.SIGINT)
        ping.wait()
        answers = [int(number) for number in re.findall(r"bytes from .* icmp_seq=(\d+)", reading.result())]
        match = re.search(r"(\d+) packets transmitted", reading.result())
        # The last ping may still be in flight when `ping` exits.
        sent = int(match[1]) - 1 if match else 0
        lost = (Counter(number % 65_536 for number in range(1, sent + 1)) - Counter(answers)).total()
        extra = ", with duplicates" if "duplicates" in reading.result() else ""
        detail = f"{sent} sent, {sent - lost} answered{extra}"
        if lost and duration_s > SLOW_RESTART_S:
            detail += f"; it took {duration_s:.0f} s on this busy machine, and hosts keep their routes for one minute"
        self.check(f"no ping is lost when {what}", sent > 0 and not lost and not extra, detail)

    def kill_agent(self) -> None:
        """Send SIGKILL to B's agent and all other processes on that host."""
        agent_of(self.lab, "B")
        for pid in lab_kernel.processes([self.lab.namespace("B")]):
            # A short-lived subprocess of the agent may have exited already.
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)

    def partition(self) -> None:
        """Cut the link A–B, allocate addresses on both sides, heal the partition, and compare the hosts' views."""
        title("The link A – B is deliberately cut; both sides start new containers; the link is restored")
        self.lab.cut("A", "B")
        for host, name in (("A", "a3"), ("B", "b3"), ("C", "c3")):
            self.lab.add_container(host, name)
            self.lab.attach(host, name)
        split = self.lab.run("A.a1", "ping", "-c1", "-W1", self.addresses["C.c1"]).returncode
        self.check("during the partition, A cannot reach C", split != 0)
        self.lab.heal("A", "B")
        self.converge("after healing, all hosts have equal views of peers and address ranges")
        self.read_addresses()
        twice = [address for address, count in Counter(self.addresses.values()).items() if count > 1]
        self.check(f"{len(self.addresses)} containers, no duplicate addresses", not twice, " ".join(twice))
        self.ping_all("every container reaches every other, including the new ones")
        self.ping_name("c3")

    # -- views -------------------------------------------------------------------------------------------------------

    def wait_for_views(self, is_good: Callable[[dict[str, dict[str, object]]], bool]) -> dict[str, dict[str, object]]:
        """Poll all hosts until their views satisfy `is_good` or the timeout expires. Return the last views."""
        until = time.monotonic() + TIMEOUT_S
        while True:
            views = {host: self.view(host) for host in HOSTS}
            if is_good(views) or time.monotonic() > until:
                return views
            time.sleep(POLL_S)

    def view(self, host: str) -> dict[str, object]:
        """Return a host's view of peers, connections and ranges; empty if its agent does not respond."""
        done = self.lab.run(host, "weave", "report", timeout_s=TIMEOUT_S)
        if done.returncode:
            return {}
        report = json.loads(done.stdout)
        peers = report["Router"]["Peers"] or []
        entries = report["IPAM"]["Entries"] or []
        return {
            "peers": sorted(peer["Name"] for peer in peers),
            "connections": sorted(
                (peer["Name"], end["Name"]) for peer in peers for end in peer["Connections"] or [] if end["Established"]
            ),
            "ranges": sorted((entry["Token"], entry["Size"], entry["Peer"]) for entry in entries),
        }


def agent_of(lab: Lab, host: str) -> int:
    """Return the PID of a host's agent. Raises: LabError if it is not running."""
    pid = running_pid(Path(lab.environment(host)["WEAVE_RUNTIME_DIR"]))
    if pid is None:
        raise LabError(f"the agent of {host} exited unexpectedly")
    return pid


def has_converged(views: dict[str, dict[str, object]]) -> bool:
    """Return whether every host sees three peers, both links from both ends, and a ring."""
    return all(
        view and len(view["peers"]) == 3 and len(view["connections"]) == 4 and view["ranges"]  # type: ignore[arg-type]
        for view in views.values()
    )


def are_equal(views: dict[str, dict[str, object]]) -> bool:
    """Return whether all hosts have the same view."""
    first, *others = views.values()
    return all(other == first for other in others)


def title(text: str) -> None:
    """Print a heading."""
    print(f"\n== {text}", flush=True)


def main() -> int:
    """Run the demo; return the exit status."""
    signal.signal(signal.SIGTERM, _end)
    begin = time.monotonic()
    file, text = load(LAB_FILE)
    # No check needs an exposed host, and User-Mode Linux has no NAT.
    lab = Lab(file, text=text, say=_print_if_verbose, exposes=False, timeout_s=TIMEOUT_S)
    try:
        title("Starting three hosts in a line, A – B – C, with two containers each")
        with lab:
            demo = Demo(lab)
            demo.run()
    except (LabError, subprocess.TimeoutExpired) as error:
        print(f"demo: {error}".replace("'weave ", "'.venv/bin/weave "), file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        print("demo: interrupted; everything is removed", file=sys.stderr)
        return 130
    left = [netns.name for netns in lab_kernel.namespaces() if netns.lab == lab.file.name]
    title("Clean up")
    demo.check(
        "the hosts' namespaces and files are removed", not left and not lab_kernel.directory(lab.file.name).exists()
    )
    if demo.failures:
        print(f"\nThese checks failed: {'; '.join(demo.failures)}. 'make demo VERBOSE=1' shows more.")
        return 1
    print(CONCLUSION.format(seconds=time.monotonic() - begin))
    if not IS_IN_GUEST:
        print(WITH_PRIVILEGES)
    return 0


def _print_if_verbose(line: str) -> None:
    if IS_VERBOSE:
        print(line, flush=True)


def _end(_number: int, _frame: FrameType | None) -> None:
    raise KeyboardInterrupt


if __name__ == "__main__":
    sys.exit(main())
