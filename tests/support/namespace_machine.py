"""A machine for tests: namespaces of its own for network, mounts, processes and name, on the same kernel.

Everything in it ends with the process that has made it, also when that one is killed: the kernel takes the network, the
mounts and all processes away. What stays then is an empty folder and empty control groups; `remove_leftovers` is called
before a new cluster and removes them.
"""

from __future__ import annotations

import fcntl
import os
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Iterator, Sequence
from functools import partial
from pathlib import Path

from tests.support import waiting
from tests.support.timeouts import SLOW_TIMEOUT_S

PREFIX = "weavenet-kubernetes-"
"""Of folders and control groups."""
CONTROL_GROUPS = Path("/sys/fs/cgroup")
END_S = 20.0
MACHINE_WIDE = {
    "vm/overcommit_memory": 1,
    "vm/panic_on_oom": 0,
    "kernel/panic": 10,
    "kernel/panic_on_oops": 1,
    "kernel/keys/root_maxkeys": 1_000_000,
    "kernel/keys/root_maxbytes": 25_000_000,
}
"""Settings of the whole kernel that kubelet changes unless they have these values: it finds files with them."""
SET_UP = """
set -e
here=$1 name=$2
hostname "$name"
while read -r setting; do mount --bind "$here/sysctl/$setting" "/proc/sys/$setting"; done <"$here/settings"
# /sys shows the network of who has mounted it.
mkdir -p "$here/groups"
mount --rbind /sys/fs/cgroup "$here/groups"
mount -t sysfs sysfs /sys
mount --rbind "$here/groups" /sys/fs/cgroup
# What programs write outside of the folders below stays in this machine.
for top in etc opt usr var; do
    mkdir -p "$here/written/$top" "$here/work/$top"
    mount -t overlay machine -o "lowerdir=/$top,upperdir=$here/written/$top,workdir=$here/work/$top" "/$top"
done
mkdir -p /etc/cni/net.d /opt/cni/bin
# Images and databases are written to memory, which takes seconds where a busy disk takes a minute.
mount -t tmpfs machine /var/lib
for pair in run:/run cni:/etc/cni/net.d plugins:/opt/cni/bin id:/etc/machine-id; do
    mount --bind "$here/${pair%%:*}" "${pair#*:}"
done
# As systemd has it, so that containers can see what is mounted later.
mount --make-rshared /
ip link set lo up
touch "$here/ready"
# The first process collects those that have lost their parent; bash does.
sleep infinity & while :; do wait; done
"""


class Machine:
    """One of them, with its files in a folder."""

    def __init__(self, folder: Path, name: str, search_path: str) -> None:
        self.folder = folder
        self.name = name
        self._search_path = search_path
        for part in ("run/netns", "cni", "plugins", "log"):
            (folder / part).mkdir(parents=True)
        (folder / "id").write_text(f"{folder.name}{name}".encode().hex()[:32].ljust(32, "0") + "\n")
        for setting, value in MACHINE_WIDE.items():
            file = folder / "sysctl" / setting
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text(f"{value}\n")
        (folder / "settings").write_text("".join(f"{setting}\n" for setting in MACHINE_WIDE))
        own = ("--net", "--mount", "--uts", "--ipc", "--pid", "--fork", "--kill-child", "--mount-proc")
        with (folder / "log/machine").open("w") as log:
            self._holder = subprocess.Popen(
                ("setpriv", "--pdeathsig", "KILL", "unshare", *own, "bash", "-c", SET_UP, "machine", folder, name),
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )
        eventually(lambda: (folder / "ready").exists(), f"machine {name}; see {folder}/log/machine")
        holder = self._holder.pid
        self.pid = int(Path(f"/proc/{holder}/task/{holder}/children").read_text())
        """Of its first process, as everybody else sees it."""

    @property
    def network(self) -> str:
        """Path of its network namespace."""
        return f"/proc/{self.pid}/ns/net"

    def run(self, *words: str, text: str | None = None, is_sure: bool = True) -> str:
        """Run a command there; return what it prints."""
        done = subprocess.run(
            self._command(words), input=text or "", capture_output=True, text=True, check=False, timeout=SLOW_TIMEOUT_S
        )
        assert done.returncode == 0 or not is_sure, f"{self.name}: {' '.join(words)}: {done.stderr or done.stdout}"
        return done.stdout

    def succeeds(self, *words: str) -> bool:
        """Say whether a command there does."""
        return subprocess.run(self._command(words), capture_output=True, check=False).returncode == 0

    def start(self, name: str, *words: str) -> None:
        """Start a program that stays; its log is `log/NAME`."""
        script = 'echo $$ >"$0"; exec "$@"'
        command = self._command(("sh", "-c", script, f"{self.folder}/{name}.pid", *words))
        with (self.folder / "log" / name).open("a") as log:
            subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True)
        eventually(lambda: (self.folder / f"{name}.pid").exists(), f"{name} on {self.name}")

    def stop(self, name: str) -> None:
        """Kill such a program, and wait until it has ended."""
        file = self.folder / f"{name}.pid"
        pid = file.read_text().strip()
        self.run("kill", "-KILL", pid)
        eventually(lambda: not self.succeeds("kill", "-0", pid), f"the end of {name} on {self.name}")
        file.unlink()

    def die(self) -> None:
        """End everything on it at once. Others notice soon, because the kernel closes the connections of what ends."""
        self.run("sh", "-c", "kill -KILL -1", is_sure=False)
        self._holder.send_signal(signal.SIGKILL)
        self._holder.wait(END_S)
        eventually(lambda: not Path(f"/proc/{self.pid}").exists(), f"the end of {self.name}")

    def _command(self, words: Sequence[str]) -> Sequence[str]:
        enter = ("nsenter", "--target", str(self.pid), "--net", "--mount", "--uts", "--ipc", "--pid", "--wd=/")
        path = f"{self._search_path}{os.pathsep}{os.environ['PATH']}"
        return (*enter, "env", f"PATH={path}", f"HOME={self.folder}", *words)


eventually = partial(waiting.eventually, timeout_s=SLOW_TIMEOUT_S)


def new_folder() -> tuple[Path, int]:
    """Return a folder for machines, and a lock that says that they are in use."""
    folder = Path(tempfile.mkdtemp(prefix=PREFIX))
    lock = os.open(folder, os.O_RDONLY | os.O_CLOEXEC)
    fcntl.flock(lock, fcntl.LOCK_SH)
    return folder, lock


def make_control_group(name: str) -> None:
    """Make a control group in every hierarchy, for kubelet to put its own into."""
    for hierarchy in _hierarchies():
        (hierarchy / name).mkdir(exist_ok=True)


def remove(folder: Path) -> None:
    """Remove a folder of machines that have ended, and their control groups."""
    for hierarchy in _hierarchies():
        for group in hierarchy.glob(f"{folder.name}*"):
            for path, _, _ in os.walk(group, topdown=False):
                os.rmdir(path)
    shutil.rmtree(folder)


def remove_leftovers() -> None:
    """Remove what clusters have left whose tests were killed."""
    for folder in Path(tempfile.gettempdir()).glob(f"{PREFIX}*"):
        lock = os.open(folder, os.O_RDONLY | os.O_CLOEXEC)
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            remove(folder)
        except BlockingIOError:
            continue
        finally:
            os.close(lock)


def _hierarchies() -> Iterator[Path]:
    """Yield the roots of control groups: one, or one for each controller in version 1."""
    if (CONTROL_GROUPS / "cgroup.controllers").exists():
        yield CONTROL_GROUPS
    else:
        yield from (path for path in CONTROL_GROUPS.iterdir() if (path / "cgroup.procs").exists())
