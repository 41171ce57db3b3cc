"""Hosts with the files of another Debian suite: namespaces of their own for network, files, processes and names.

What a host writes is in memory, and gone with it; the root folder stays as it is. When a host's first process ends, all
others go with it, daemons and containers included.
"""

from __future__ import annotations

import os
import select
import subprocess
from pathlib import Path

from tests.support.timeouts import SLOW_TIMEOUT_S

CHECKOUT = Path(__file__).parents[2]
PRODUCT = "/opt/weavenet"
"""Where a host has the checkout."""
PATHS = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin"
ENVIRONMENT = {
    "HOME": "/root",
    "LC_ALL": "C.UTF-8",
    "PATH": PATHS,
    "PYTHONPATH": PRODUCT,
    # Compiled once a host: the checkout and the packages cannot be written there.
    "PYTHONPYCACHEPREFIX": "/var/lib/python-cache",
    # There is no registry.
    "DOCKER_SERVICE_PREFER_OFFLINE_IMAGE": "1",
}
START = f"""
set -eu
root=$1 packages=$2 checkout=$3 name=$4 memory=$5 disk=$6
mount -t tmpfs none $memory
mkdir $memory/upper $memory/work $memory/root
r=$memory/root
mount -t overlay overlay -o lowerdir=$root,upperdir=$memory/upper,workdir=$memory/work $r
# Debian's Python looks for packages here by itself.
site=$r/usr/local/lib/$(readlink $r/usr/bin/python3)/dist-packages
mkdir -p $r/proc $r/sys $r/dev $r/run $r/tmp $r/old $r{PRODUCT} $site $r/usr/local/bin
mount -t proc proc $r/proc
mount -t sysfs sysfs $r/sys
mount --rbind /sys/fs/cgroup $r/sys/fs/cgroup
mount -t bpf bpf $r/sys/fs/bpf
mount --rbind /dev $r/dev
for place in run tmp var/lib; do mount -t tmpfs none $r/$place; done
[ -z "$disk" ] || mount --bind $disk $r/var/lib
mount --bind -o ro $checkout $r{PRODUCT}
mount --bind -o ro $packages $site
mkdir $r/run/netns
hostname $name
echo "127.0.0.1 localhost $name" > $r/etc/hosts
echo "nameserver 127.0.0.1" > $r/etc/resolv.conf
printf '#!/bin/sh\\nexec python3 -P -m adapters.command.cli "$@"\\n' > $r/usr/local/bin/weave
chmod +x $r/usr/local/bin/weave
cd $r
pivot_root . old
umount -l /old
echo ready
exec /usr/bin/tini-static -- sleep infinity
"""


class RootHost:
    """A host in a network namespace that there is already."""

    def __init__(
        self, name: str, root: Path, packages: Path, folder: Path, checkout: Path = CHECKOUT, disk: Path | None = None
    ) -> None:
        """Start its first process, and wait until its files are there.

        `folder` is an empty one to mount them at. `disk` is a folder for /var/lib, if that is to outlast the host.
        """
        self.name = name
        enter = ("nsenter", f"--net=/run/netns/{name}")
        own = ("unshare", "-m", "-u", "-i", "-p", "-f", "--kill-child", "--propagation", "private")
        started = ("sh", "-c", START, "start", root, packages, checkout, name, folder, disk or "")
        self._outer = subprocess.Popen((*enter, *own, *started), stdin=subprocess.DEVNULL, stdout=subprocess.PIPE)
        assert self._outer.stdout is not None
        assert self._outer.stdout.readline() == b"ready\n", f"host {name} did not start"
        children = Path(f"/proc/{self._outer.pid}/task/{self._outer.pid}/children")
        self._first = children.read_text().split()[0]
        self._ended = os.pidfd_open(int(self._first))

    def run(
        self, *words: str, data: bytes = b"", timeout_s: float = SLOW_TIMEOUT_S
    ) -> subprocess.CompletedProcess[str]:
        """Run a command there, and wait for its end."""
        done = subprocess.run(self._command(words), input=data, capture_output=True, timeout=timeout_s, check=False)
        return subprocess.CompletedProcess(words, done.returncode, done.stdout.decode(), done.stderr.decode())

    def __call__(self, *words: str, data: bytes = b"") -> str:
        """Return what a command there says; it must succeed."""
        done = self.run(*words, data=data)
        assert done.returncode == 0, f"{self.name}: {' '.join(words)}: {done.stdout}{done.stderr}"
        return done.stdout.strip()

    def start(self, *words: str, log: Path) -> None:
        """Start a command there that ends with the host."""
        with log.open("w") as file:
            subprocess.Popen(self._command(words), stdin=subprocess.DEVNULL, stdout=file, stderr=file)

    def remove(self) -> None:
        """End all that runs there."""
        self._outer.kill()
        self._outer.wait()
        select.select([self._ended], [], [], SLOW_TIMEOUT_S)
        os.close(self._ended)

    def _command(self, words: tuple[str, ...]) -> tuple[str, ...]:
        enter = ("nsenter", f"--target={self._first}", "-m", "-u", "-i", "-n", "-p", "-r", "-w")
        return (*enter, "env", "-i", *(f"{name}={value}" for name, value in ENVIRONMENT.items()), *words)
