"""The test bed of `bench.control_plane`: starts many hosts on this machine, and reads their CPU and network usage.

Each host is a network namespace, and all are connected to one bridge (the switch). The hosts run either weavenet or,
for comparison, Weave Net's router.
"""

import json
import os
import re
import resource
import signal
import subprocess
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from http.client import HTTPConnection
from pathlib import Path

from adapters.tools.lab import kernel
from adapters.tools.lab.file import parse
from adapters.tools.lab.hosts import Lab, peer_name
from datapath.netns import run_in

FIRST_ADDRESS = "198.19.0.1"
HTTP_PORT = 6784
WAIT_MAX_S = 600.0
POLL_S = 0.3
HOST_MB = 90
ARP_ENTRIES_MAX = Path("/proc/sys/net/ipv4/neigh/default/gc_thresh3")
PROGRAMS = {
    "adapters.agent": "agent",
    "datapath.sleeve": "sleeve",
    "adapters.dns_server": "dns",
    "--no-fastdp": "weaver",
}
"""Maps an argument that identifies a daemon's command line to the daemon's name."""


@dataclass(frozen=True, slots=True)
class Usage:
    """The resource usage of some hosts, since they started or during a period."""

    seconds: float
    cpu_s: dict[str, float]
    """By program."""
    sent_bytes: int

    def __sub__(self, before: Usage) -> Usage:
        cpu_s = {program: used_s - before.cpu_s.get(program, 0) for program, used_s in self.cpu_s.items()}
        return Usage(self.seconds - before.seconds, cpu_s, self.sent_bytes - before.sent_bytes)


class SwitchedHosts:
    """The hosts `h1`, `h2` and so on. Each has a container `c`, and is launched with `h1` as its peer."""

    def __init__(self, lab: Lab, weaver: str) -> None:
        """`weaver` is the path of Weave Net's router, or empty for weavenet."""
        self.lab = lab
        self.launched: list[str] = []
        self.weaver = weaver
        self._routers: list[subprocess.Popen[bytes]] = []
        self._commands_s = 0.0

    def launch(self, count: int) -> None:
        """Launch the next `count` hosts at the same time, and wait until they are ready."""
        hosts = [f"h{len(self.launched) + number}" for number in range(1, count + 1)]
        before_s = _children_cpu_s()
        started = [self._start(host) for host in hosts]
        if self.weaver:
            self._routers += started
            seconds_until(lambda: any(process.poll() for process in started) or all(map(self._known_peers, hosts)))
            assert not any(process.returncode for process in started), f"{self.weaver} exited; it needs dummy devices"
        for process in () if self.weaver else started:
            assert process.wait(WAIT_MAX_S) == 0, f"{process.args!r} failed; see {kernel.directory(self.lab.file.name)}"
        self._commands_s += _children_cpu_s() - before_s
        self.launched += hosts

    def await_one_network(self) -> None:
        """Wait until each host reports that it reaches all hosts."""
        for host in reversed(self.launched):
            seconds_until(lambda: self._known_peers(host) == len(self.launched))  # noqa: B023 (called at once)

    def usage(self, hosts: Iterable[str] = ()) -> Usage:
        """Return what some hosts have used so far. The default is all hosts, including their launch commands."""
        chosen = list(hosts) or self.launched
        cpu_s: dict[str, float] = {} if hosts else {"launch": self._commands_s}
        for program, pid in self.daemons(chosen):
            cpu_s[program] = cpu_s.get(program, 0) + _process_cpu_s(pid)
            cpu_s["tools"] = cpu_s.get("tools", 0) + _tools_cpu_s(pid)
        return Usage(time.monotonic(), cpu_s, sum(map(self._sent_bytes, chosen)))

    def daemons(self, hosts: Iterable[str]) -> list[tuple[str, int]]:
        """Return the name and process ID of each daemon of some hosts."""
        namespaces = {os.stat(self.lab.namespace(host).path).st_ino for host in hosts}
        daemons = []
        for directory in Path("/proc").glob("[0-9]*"):
            try:
                if os.stat(directory / "ns/net").st_ino in namespaces:
                    argv = (directory / "cmdline").read_text().split("\0")
                    daemons += [(PROGRAMS[arg], int(directory.name)) for arg in argv if arg in PROGRAMS]
            except OSError:
                # The process has exited meanwhile.
                continue
        return daemons

    def stall(self, hosts: Iterable[str], seconds: float) -> None:
        """Stop the daemons of some hosts for a while. Their kernels keep running."""
        pids = [pid for _, pid in self.daemons(hosts)]
        try:
            for pid in pids:
                os.kill(pid, signal.SIGSTOP)
            time.sleep(seconds)
        finally:
            for pid in pids:
                os.kill(pid, signal.SIGCONT)

    def close(self) -> None:
        """Stop Weave Net's routers. The lab stops weavenet."""
        for router in self._routers:
            router.kill()
            router.wait()

    def _start(self, host: str) -> subprocess.Popen[bytes]:
        lab, directory = self.lab, kernel.directory(self.lab.file.name, host)
        command = lab.launch_command(host)
        if self.weaver:
            command = (
                # The router assumes that PID 1 is in the host's namespace, and scans all processes for containers.
                *("unshare", "--pid", "--fork", "--mount-proc", "--kill-child"),
                *(self.weaver, "--name", peer_name(lab.file.name, host), "--nickname", host, "--no-fastdp"),
                *("--docker-api=", "--host-root=/", f"--db-prefix={directory}/data/", "--ipalloc-range=10.32.0.0/12"),
                *(f"--http-addr=127.0.0.1:{HTTP_PORT}", "--dns-listen-address=127.0.0.1:53"),
            )
        command += ("--ipalloc-init", f"seed={peer_name(lab.file.name, 'h1')}", *([FIRST_ADDRESS] * (host != "h1")))
        environment = {**lab.environment(host), "CHECKPOINT_DISABLE": "1"}
        with (directory / "launch.log").open("w") as log:
            return subprocess.Popen(
                lab.command(host, *command),
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                env=environment,
                # Weave Net's router ignores its peer list if another one has left `restart.sentinel` there.
                cwd=directory,
            )

    def _known_peers(self, host: str) -> int:
        """Return the number of peers in a host's status; 0 if it does not respond."""
        connection = HTTPConnection("127.0.0.1", HTTP_PORT, timeout=30)
        try:
            run_in(str(self.lab.namespace(host).path), connection.connect)
            connection.request("GET", "/status")
            peers = re.search(rb"Peers: (\d+)", connection.getresponse().read())
        except OSError:
            return 0
        finally:
            connection.close()
        return int(peers[1]) if peers else 0

    def _sent_bytes(self, host: str) -> int:
        table = run_in(str(self.lab.namespace(host).path), Path("/proc/thread-self/net/dev").read_text)
        return int(table.partition("to-switch:")[2].split()[8])


@contextmanager
def switched_hosts(count: int, weaver: str = "") -> Iterator[SwitchedHosts]:
    """Create `count` hosts on which nothing runs yet."""
    text = lab_text([f"h{number}" for number in range(1, count + 1)])
    with Lab(parse(text), text=text, say=lambda _: None) as lab:
        hosts = SwitchedHosts(lab, weaver)
        try:
            yield hosts
        finally:
            hosts.close()


def shortage(count: int) -> str:
    """Return why this machine cannot run `count` hosts; empty if it can."""
    available_mb = int(re.findall(r"MemAvailable:\s+(\d+)", Path("/proc/meminfo").read_text())[0]) // 1024
    if available_mb < count * HOST_MB:
        return f"they need {count * HOST_MB} MB of memory, and {available_mb} MB are available"
    if ARP_ENTRIES_MAX.exists() and int(ARP_ENTRIES_MAX.read_text()) < count**2:
        return f"they share this machine's ARP table; write {count**2} to {ARP_ENTRIES_MAX}"
    return ""


def seconds_until(condition: Callable[[], bool]) -> float:
    """Wait for a condition, and return how long that took."""
    began_s = time.monotonic()
    while not condition():
        assert time.monotonic() - began_s < WAIT_MAX_S, f"still waiting after {WAIT_MAX_S:.0f} s"
        time.sleep(POLL_S)
    return time.monotonic() - began_s


def lab_text(hosts: list[str]) -> str:
    """Return a lab in which each host has a container, and a link to one switch."""
    ports = [f"ip addr flush to-{host}; ip link set to-{host} master ports" for host in hosts]
    setups = {"switch": ["ip link add ports up type bridge", *ports]}
    lines = [f'[lab]\nname = "many{os.getpid()}"']
    for number, host in enumerate(hosts, 1):
        setups[host] = [f"ip addr flush to-switch; ip addr add 198.19.0.{number}/24 dev to-switch"]
        lines += [f'[[link]]\na = "{host}"\nb = "switch"', f'[[container]]\nhost = "{host}"\nname = "c"']
    lines += [
        f'[[host]]\nname = "{name}"\nlaunch = false\npeers = []\nsetup = {json.dumps(setup)}'
        for name, setup in setups.items()
    ]
    return "\n".join(lines)


def _process_cpu_s(pid: int) -> float:
    """Return the CPU time of a process, including threads that have exited. Source: clock_getcpuclockid(3)."""
    return time.clock_gettime(~pid << 3 | 2)


def _tools_cpu_s(pid: int) -> float:
    """Return the CPU time of the children of a process that have exited, such as `nft`. Source: proc_pid_stat(5)."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[13]) + int(fields[14])) / os.sysconf("SC_CLK_TCK")


def _children_cpu_s() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime
