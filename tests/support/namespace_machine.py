"""A machine for a Kubernetes cluster, with this machine's programs behind a writable overlay.

It dies with the process that created it, even if that process is killed. Only a directory and empty control groups
remain; `remove_leftovers` removes them before the next cluster starts.
"""

import fcntl
import os
import shutil
import tempfile
from collections.abc import Iterator
from functools import partial
from pathlib import Path

from tests.support import waiting
from tests.support.machine import DIE_WITH_PARENT, Machine
from tests.support.timeouts import SLOW_TIMEOUT_S

PREFIX = "weavenet-kubernetes-"
"""The name prefix of the clusters' directories and cgroups."""
CONTROL_GROUPS = Path("/sys/fs/cgroup")
MACHINE_WIDE = {
    "vm/overcommit_memory": 1,
    "vm/panic_on_oom": 0,
    "kernel/panic": 10,
    "kernel/panic_on_oops": 1,
    "kernel/keys/root_maxkeys": 1_000_000,
    "kernel/keys/root_maxbytes": 25_000_000,
}
"""Global sysctls that kubelet would set to these values. Files with the values are bind-mounted over them."""
SETUP = """
mount -t proc proc /proc
here=$1 name=$2
hostname "$name"
while read -r setting; do mount --bind "$here/sysctl/$setting" "/proc/sys/$setting"; done <"$here/settings"
# /sys shows the network namespace of the process that mounted it.
mkdir -p "$here/groups"
mount --rbind /sys/fs/cgroup "$here/groups"
mount -t sysfs sysfs /sys
mount --rbind "$here/groups" /sys/fs/cgroup
# Overlays keep writes to these directories private to this machine.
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
# As under systemd, so that later mounts propagate to containers.
mount --make-rshared /
ip link set lo up
"""


class ClusterMachine(Machine):
    """A node or the control plane, with its files in `folder`."""

    def __init__(self, folder: Path, name: str, search_path: str) -> None:
        path = f"{search_path}{os.pathsep}{os.environ['PATH']}"
        super().__init__(name, ("-u", "DOCKER_HOST", f"PATH={path}", f"HOME={folder}"))
        self.folder = folder
        for part in ("run/netns", "cni", "plugins", "log"):
            (folder / part).mkdir(parents=True)
        (folder / "id").write_text(f"{folder.name}{name}".encode().hex()[:32].ljust(32, "0") + "\n")
        for setting, value in MACHINE_WIDE.items():
            file = folder / "sysctl" / setting
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text(f"{value}\n")
        (folder / "settings").write_text("".join(f"{setting}\n" for setting in MACHINE_WIDE))
        self._power_on(SETUP, folder, name, wrapper=DIE_WITH_PARENT, log=folder / "log/machine")

    @property
    def network(self) -> str:
        """The path of its network namespace."""
        return f"/proc/{self.pid}/ns/net"

    def run(self, *args: str, text: str | None = None, is_sure: bool = True) -> str:
        """Run a command on the machine and return its output. With `is_sure`, it must succeed."""
        result = self.try_run(*args, data=(text or "").encode())
        assert result.returncode == 0 or not is_sure, f"{self.name}: {' '.join(args)}: {result.stderr or result.stdout}"
        return result.stdout

    def start(self, name: str, *args: str) -> None:
        """Start a daemon; its log is `log/NAME`."""
        script = 'echo $$ >"$0"; exec "$@"'
        self.spawn("sh", "-c", script, f"{self.folder}/{name}.pid", *args, log=self.folder / "log" / name)
        eventually(lambda: (self.folder / f"{name}.pid").exists(), f"{name} on {self.name}")

    def stop(self, name: str) -> None:
        """Kill a daemon, and wait until it has exited."""
        file = self.folder / f"{name}.pid"
        pid = file.read_text().strip()
        self.run("kill", "-KILL", pid)
        eventually(lambda: not self.succeeds("kill", "-0", pid), f"the exit of {name} on {self.name}")
        file.unlink()

    def die(self) -> None:
        """Kill all processes at once. Peers notice soon, because the kernel closes the processes' connections."""
        if self._unshare is not None:
            self.try_run("sh", "-c", "kill -KILL -1")
        self.power_off()


eventually = partial(waiting.eventually, timeout_s=SLOW_TIMEOUT_S)


def new_folder() -> tuple[Path, int]:
    """Create a directory for machines; return it and a lock that marks it as in use."""
    directory = Path(tempfile.mkdtemp(prefix=PREFIX))
    lock = os.open(directory, os.O_RDONLY | os.O_CLOEXEC)
    fcntl.flock(lock, fcntl.LOCK_SH)
    return directory, lock


def make_control_group(name: str) -> None:
    """Create a cgroup in every hierarchy, as the parent of kubelet's own."""
    for hierarchy in _hierarchies():
        (hierarchy / name).mkdir(exist_ok=True)


def remove(folder: Path) -> None:
    """Remove the directory and the cgroups of machines that have exited."""
    for hierarchy in _hierarchies():
        for group in hierarchy.glob(f"{folder.name}*"):
            for path, _, _ in os.walk(group, topdown=False):
                os.rmdir(path)
    shutil.rmtree(folder)


def remove_leftovers() -> None:
    """Remove the leftovers of clusters whose test runs were killed."""
    for directory in Path(tempfile.gettempdir()).glob(f"{PREFIX}*"):
        lock = os.open(directory, os.O_RDONLY | os.O_CLOEXEC)
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            remove(directory)
        except BlockingIOError:
            continue
        finally:
            os.close(lock)


def _hierarchies() -> Iterator[Path]:
    """Yield the cgroup hierarchies: one with cgroup v2, and one per controller with v1."""
    if (CONTROL_GROUPS / "cgroup.controllers").exists():
        yield CONTROL_GROUPS
    else:
        yield from (path for path in CONTROL_GROUPS.iterdir() if (path / "cgroup.procs").exists())
