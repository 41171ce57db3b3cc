"""A machine whose root file system is another Debian suite.

Its writes go to a tmpfs overlay, so the root directory stays unchanged. Cutting the power kills all its processes,
including daemons and containers.
"""

from pathlib import Path

from tests.support import other_docker
from tests.support.machine import Machine

CHECKOUT = Path(__file__).parents[2]
PRODUCT = "/opt/weavenet"
"""The mount point of the checkout on a host."""
BYTECODE = "/var/cache/python"
"""The mount point of the bytecode that all hosts with the same root share. Compiling it takes ten seconds."""
PATHS = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin"
ENVIRONMENT = {
    "HOME": "/root",
    "LC_ALL": "C.UTF-8",
    "PATH": PATHS,
    "PYTHONPATH": PRODUCT,
    # The checkout and the packages are mounted read-only.
    "PYTHONPYCACHEPREFIX": BYTECODE,
    # There is no registry.
    "DOCKER_SERVICE_PREFER_OFFLINE_IMAGE": "1",
}
SETUP = f"""
set -u
root=$1 packages=$2 checkout=$3 name=$4 memory=$5 disk=$6 bytecode=$7
mount -t tmpfs none $memory
mkdir $memory/upper $memory/work $memory/root
r=$memory/root
mount -t overlay overlay -o lowerdir=$root,upperdir=$memory/upper,workdir=$memory/work $r
# Debian's Python looks for packages here by itself.
site=$r/usr/local/lib/$(readlink $r/usr/bin/python3)/dist-packages
mkdir -p $r/proc $r/sys $r/dev $r/run $r/tmp $r/old $r{PRODUCT} $site $r/usr/local/bin $r{BYTECODE} $bytecode
mount -t proc proc $r/proc
mount -t sysfs sysfs $r/sys
mount --rbind /sys/fs/cgroup $r/sys/fs/cgroup
mount -t bpf bpf $r/sys/fs/bpf
mount --rbind /dev $r/dev
for path in run tmp var/lib; do mount -t tmpfs none $r/$path; done
[ -z "$disk" ] || mount --bind $disk $r/var/lib
mount --bind -o ro $checkout $r{PRODUCT}
mount --bind -o ro $packages $site
mount --bind $bytecode $r{BYTECODE}
{other_docker.mount_command("$r")}
mkdir $r/run/netns
hostname $name
echo "127.0.0.1 localhost $name" > $r/etc/hosts
echo "nameserver 127.0.0.1" > $r/etc/resolv.conf
printf '#!/bin/sh\\nexec python3 -P -m adapters.command.cli "$@"\\n' > $r/usr/local/bin/weave
chmod +x $r/usr/local/bin/weave
cd $r
pivot_root . old
umount -l /old
"""
INIT = "exec /usr/bin/tini-static -- sleep infinity"


class RootHost(Machine):
    """A host in the existing network namespace of the same name."""

    namespaces = ("--mount", "--uts", "--ipc", "--pid")

    def __init__(
        self,
        name: str,
        root: Path,
        packages: Path,
        directory: Path,
        checkout: Path = CHECKOUT,
        disk: Path | None = None,
    ) -> None:
        """Boot the host. `directory` is an empty mount point; `disk` holds a /var/lib that outlives the host."""
        super().__init__(name, ("-i", *(f"{variable}={value}" for variable, value in ENVIRONMENT.items())))
        args = (root, packages, checkout, name, directory, disk or "", CHECKOUT / "build/bytecode" / root.name)
        self._power_on(SETUP, *args, init=INIT, wrapper=("nsenter", f"--net=/run/netns/{name}"))
