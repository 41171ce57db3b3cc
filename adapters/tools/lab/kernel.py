"""Creates and removes a lab's kernel objects: network namespaces, veth pairs, qdiscs and cgroups.

There is no state file. Everything that a lab owns can be found by name, so `remove` works after any crash: namespaces
are named `wnlab-<lab>-<host>` or `wnlab-<lab>-<host>.<container>`, veth ends are named `to-<host>`, and files are under
`/run/weavenet-lab/<lab>/`. Hosts with Docker also have `/var/lib/weavenet-lab/<lab>/` and the cgroup `wnlab-<lab>`.
iproute2 is run in batch mode, so startup takes milliseconds.
"""

import contextlib
import os
import shutil
import signal
import subprocess
import time
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

from adapters.shared.pidfd import pidfd_open, pidfd_send_signal
from adapters.tools.lab.file import LAB_PATTERN, RATE_PATTERN, LabError, Link

NETNS_DIRECTORY = Path("/run/netns")
LABS_DIRECTORY = Path("/run/weavenet-lab")
DISKS_DIRECTORY = Path("/var/lib/weavenet-lab")
CGROUPS_DIRECTORY = Path("/sys/fs/cgroup")
NAME_PREFIX = "wnlab-"
# A process may fork while it is being killed; each round catches the children of the one before.
KILL_ROUNDS_MAX = 1500
KILL_ROUND_PAUSE_S = 0.02
# tbf segments packets that exceed its burst size, and veth pairs carry GSO packets of up to 64 KiB.
BURST_MIN_BYTES = 65_536
# The timer may wake only once in 10 ms (HZ=100): a burst must last as long, or the rate is not reached.
BURST_S = 0.01
# The queue length for a rate limit: slightly more than a typical router's, but short enough for TCP to work well.
QUEUE_MS = 50
RATE_UNIT_BITS = {"kbit": 1_000, "mbit": 1_000_000, "gbit": 1_000_000_000}


@dataclass(frozen=True, slots=True)
class Namespace:
    """One network namespace of a lab, identified by its name."""

    lab: str
    """Lab it belongs to."""
    host: str
    """Host it is, or runs on."""
    container: str | None = None
    """Container it is; None for the host itself."""

    @property
    def name(self) -> str:
        """Name for `ip netns`."""
        tail = "" if self.container is None else f".{self.container}"
        return f"{NAME_PREFIX}{self.lab}-{self.host}{tail}"

    @property
    def path(self) -> Path:
        """The namespace's path, which `weave attach` accepts."""
        return NETNS_DIRECTORY / self.name


def namespaces() -> list[Namespace]:
    """Return every lab's namespaces, by name."""
    if not NETNS_DIRECTORY.is_dir():
        return []
    parsed = (parse_name(name) for name in sorted(os.listdir(NETNS_DIRECTORY)))
    return [namespace for namespace in parsed if namespace is not None]


def parse_name(name: str) -> Namespace | None:
    """Parse a namespace name, or return None if it does not belong to a lab."""
    if not name.startswith(NAME_PREFIX):
        return None
    front, dot, container = name.removeprefix(NAME_PREFIX).partition(".")
    lab, _, host = front.rpartition("-")
    if not lab or not host or bool(dot) != bool(container):
        return None
    return Namespace(lab, host, container or None)


def directory(lab: str, host: str | None = None) -> Path:
    """Return where a lab, or one host of it, keeps its files."""
    return LABS_DIRECTORY / lab if host is None else LABS_DIRECTORY / lab / host


def disk(lab: str) -> Path:
    """Return where a lab keeps the images, volumes and other files of its hosts with Docker."""
    return DISKS_DIRECTORY / lab


def cgroup(lab: str, host: str | None = None) -> str:
    """Return the parent cgroup of the containers of a lab, or of one host, relative to the root of a hierarchy."""
    return NAME_PREFIX + lab + ("" if host is None else f"/host-{host}")


def labs_with_files() -> list[str]:
    """Return the labs that have files. These may outlast the namespaces, as in a reboot."""
    return [path.name for parent in (LABS_DIRECTORY, DISKS_DIRECTORY) for path in parent.glob("*")]


def ip(*args: str, namespace: Namespace | None = None, text: str | None = None) -> str:
    """Run `ip`, with `text` as its batch input. Raises: LabError with the error output."""
    inside = ("-n", namespace.name) if namespace else ()
    return run_tool(("ip", *inside, *args), text)


def batch(lines: Iterable[str], namespace: Namespace | None = None) -> None:
    """Run many `ip` commands in one process; stops at the first that fails. Raises: LabError."""
    ip("-batch", "-", namespace=namespace, text="".join(f"{line}\n" for line in lines))


def shape(ends: Iterable[tuple[Namespace, str]], link: Link) -> list[str]:
    """Apply a link's delay, loss and rate limit, and return a warning for each one that the kernel does not support.

    netem supports all three. Without it, tbf can still limit the rate. Support is detected by trying.
    """
    if link.delay is None and link.rate is None and link.loss is None:
        return []
    netem = "netem"
    for arg, value in (("delay", link.delay), ("loss", link.loss), ("rate", link.rate)):
        netem += f" {arg} {value}" if value else ""
    ends = tuple(ends)
    if _set_qdisc(ends, netem):
        return []
    where = f"link {link.a} – {link.b}"
    missing = [
        f"{where} runs without its {arg} of {value}: this kernel has no netem (CONFIG_NET_SCH_NETEM)"
        for arg, value in (("delay", link.delay), ("loss", link.loss))
        if value
    ]
    if link.rate and not _set_qdisc(ends, f"tbf rate {link.rate} burst {burst_bytes(link.rate)} latency {QUEUE_MS}ms"):
        missing.append(f"{where} runs without its rate of {link.rate}: this kernel has neither netem nor tbf")
    return missing


def set_silent(ends: Iterable[tuple[Namespace, str]], *, is_silent: bool) -> None:
    """Make a link drop all packets, or stop that. Either removes its shaping. Raises: LabError.

    A firewall rule would miss the packets that eBPF programs redirect. ARP is off meanwhile, because its failure would
    be reported to the senders.
    """
    for namespace, device in ends:
        lines = f"qdisc replace dev {device} root blackhole\n" + ("" if is_silent else f"qdisc del dev {device} root\n")
        run_tool(("tc", "-n", namespace.name, "-batch", "-"), lines)
        ip("link", "set", device, "arp", "off" if is_silent else "on", namespace=namespace)


def power_off(host: Namespace, devices: Iterable[str]) -> None:
    """Kill a host's processes, and replace its namespaces with empty ones, except for `devices`. Raises: LabError."""
    members = [member for member in namespaces() if (member.lab, member.host) == (host.lab, host.host)]
    _kill(members, cgroup(host.lab, host.host))
    with host.path.open() as old:
        batch(f"netns {verb} {member.name}" for member in members for verb in ("del", "add"))
        moves = "".join(f"link set {device} netns {host.name}\n" for device in devices)
        run_tool(("nsenter", f"--net=/proc/{os.getpid()}/fd/{old.fileno()}", "ip", "-batch", "-"), moves)
    for member in members:
        batch(["link set lo up"], member)


def burst_bytes(rate: str) -> int:
    """Return the token bucket's depth for a rate such as `100mbit`."""
    match = RATE_PATTERN.fullmatch(rate)
    assert match, rate
    bits_per_second = float(match[1]) * RATE_UNIT_BITS[match[2]]
    return max(BURST_MIN_BYTES, int(bits_per_second * BURST_S / 8))


def processes(members: Iterable[Namespace]) -> list[int]:
    """Return the processes whose network namespace is one of these, by pid."""
    wanted = _identities(members)
    pids = sorted(int(entry) for entry in os.listdir("/proc") if entry.isdigit())
    return [pid for pid in pids if _identity(Path(f"/proc/{pid}/ns/net")) in wanted]


def remove(lab: str) -> bool:
    """Remove a lab's processes, namespaces, cgroups, mounts and files, and return whether there was anything.

    Raises: LabError if something cannot be removed, if the caller runs inside the lab, or if the name is invalid. An
    empty name would match the files of all labs.
    """
    if not LAB_PATTERN.fullmatch(lab):
        raise LabError(f"{lab!r} is not a valid lab name; 'weave lab status' lists those that are up")
    members = [namespace for namespace in namespaces() if namespace.lab == lab]
    home = directory(lab)
    if not members and lab not in labs_with_files():
        return False
    _kill(members, cgroup(lab))
    for namespace in members:
        ip("netns", "del", namespace.name)
    for mount in sorted(_mounts_below(home), reverse=True):
        run_tool(("umount", "--lazy", mount))
    left = _mounts_below(home)
    if left:
        raise LabError(f"lab {lab}: cannot unmount {', '.join(left)}; do it manually, then run 'weave lab down' again")
    shutil.rmtree(home, ignore_errors=True)
    run_tool(("rm", "-rf", "--", str(disk(lab))))
    return True


def _kill(members: list[Namespace], group: str) -> None:
    wanted = _identities(members)
    for _ in range(KILL_ROUNDS_MAX):
        pids = processes(members)
        if os.getpid() in pids:
            raise LabError("this command runs inside the lab that it should remove; leave its shell first")
        # Docker's containers die with their host's init process, but somewhat later.
        if not pids and _remove_cgroup(group):
            return
        for pid in pids:
            _kill_one(pid, wanted)
        time.sleep(KILL_ROUND_PAUSE_S)
    left = processes(members) or f"in the cgroup {group}"
    raise LabError(f"processes {left} do not exit; check them with 'ps', then run 'weave lab down'")


def _remove_cgroup(group: str) -> bool:
    """Remove a cgroup from the v2 hierarchy or from all v1 hierarchies; return False if it is still in use."""
    roots = [*CGROUPS_DIRECTORY.glob(group), *CGROUPS_DIRECTORY.glob(f"*/{group}")]
    for root in roots:
        for path, _, _ in os.walk(root, topdown=False):
            with contextlib.suppress(OSError):
                os.rmdir(path)
    return not any(root.exists() for root in roots)


def _kill_one(pid: int, wanted: list[tuple[int, int]]) -> None:
    """Kill a process through a pidfd, because its pid could be reused between the check and the signal."""
    try:
        descriptor = pidfd_open(pid)
    except ProcessLookupError:
        return
    try:
        if _identity(Path(f"/proc/{pid}/ns/net")) in wanted:
            pidfd_send_signal(descriptor, signal.SIGKILL)
    except ProcessLookupError:
        return
    finally:
        os.close(descriptor)


def _identities(members: Iterable[Namespace]) -> list[tuple[int, int]]:
    identities = (_identity(member.path) for member in members)
    return [identity for identity in identities if identity]


def _identity(path: Path) -> tuple[int, int] | None:
    try:
        status = path.stat()
    except OSError:  # gone in the meantime, or a kernel thread
        return None
    return status.st_dev, status.st_ino


def _mounts_below(home: Path) -> list[str]:
    points = (line.split()[4] for line in Path("/proc/self/mountinfo").read_text().splitlines())
    return [point for point in points if point == str(home) or point.startswith(f"{home}/")]


def _set_qdisc(ends: tuple[tuple[Namespace, str], ...], args: str) -> bool:
    for namespace, device in ends:
        command = ("tc", "-n", namespace.name, "qdisc", "replace", "dev", device, "root", *args.split())
        if subprocess.run(command, capture_output=True, check=False).returncode:
            return False
    return True


def run_tool(command: tuple[str, ...], text: str | None = None) -> str:
    """Run a command with `text` as its input, and return its output. Raises: LabError with the error output."""
    try:
        result = subprocess.run(command, input=text or "", capture_output=True, text=True, check=False)
    except FileNotFoundError as error:
        raise LabError(f"{command[0]} is not installed; on Debian: apt-get install iproute2 util-linux") from error
    if result.returncode:
        raise LabError(f"'{' '.join(command)}' failed: {result.stderr.strip() or result.stdout.strip()}")
    return result.stdout
