"""A machine whose root file system is another Debian suite.

Its writes go to a tmpfs overlay, so the root directory stays unchanged. Cutting the power kills all its processes,
including daemons and containers.
"""

import functools
import subprocess
import sys
from pathlib import Path

from tests.support import other_docker
from tests.support.download_cache import UnavailableError
from tests.support.feature_probes import can_reach_python_package_index
from tests.support.machine import Machine

CHECKOUT = Path(__file__).parents[2]
PRODUCT = "/opt/weavenet"
"""The mount point of the checkout on a host."""
PYTHON = "/opt/python"
"""The mount point of the Python that runs the checkout. Its `python3` comes before the distribution's."""
BYTECODE = "/var/cache/python"
"""The mount point of the bytecode that all hosts with the same root share. Compiling it takes ten seconds."""
PATHS = f"/usr/local/sbin:/usr/local/bin:{PYTHON}/bin:/usr/sbin:/usr/bin"
ENVIRONMENT = {
    "HOME": "/root",
    "LC_ALL": "C.UTF-8",
    "PATH": PATHS,
    "PYTHONPATH": PRODUCT,
    # The checkout and Python are mounted read-only.
    "PYTHONPYCACHEPREFIX": BYTECODE,
    # There is no registry.
    "DOCKER_SERVICE_PREFER_OFFLINE_IMAGE": "1",
}
SETUP = f"""
set -u
root=$1 python=$2 checkout=$3 name=$4 memory=$5 disk=$6 bytecode=$7
mount -t tmpfs none $memory
mkdir $memory/upper $memory/work $memory/root
r=$memory/root
mount -t overlay overlay -o lowerdir=$root,upperdir=$memory/upper,workdir=$memory/work $r
mkdir -p $r/proc $r/sys $r/dev $r/run $r/tmp $r/old $r{PRODUCT} $r{PYTHON} $r/usr/local/bin $r{BYTECODE} $bytecode
mount -t proc proc $r/proc
mount -t sysfs sysfs $r/sys
mount --rbind /sys/fs/cgroup $r/sys/fs/cgroup
mount -t bpf bpf $r/sys/fs/bpf
mount --rbind /dev $r/dev
for path in run tmp var/lib; do mount -t tmpfs none $r/$path; done
[ -z "$disk" ] || mount --bind $disk $r/var/lib
mount --bind -o ro $checkout $r{PRODUCT}
mount --bind -o ro $python $r{PYTHON}
mount --bind $bytecode $r{BYTECODE}
{other_docker.mount_command("$r")}
mkdir $r/run/netns
hostname $name
echo "127.0.0.1 localhost $name" > $r/etc/hosts
echo "nameserver 127.0.0.1" > $r/etc/resolv.conf
printf '#!/bin/sh\\nexec {PYTHON}/bin/python3 -P -m adapters.command.cli "$@"\\n' > $r/usr/local/bin/weave
chmod +x $r/usr/local/bin/weave
cd $r
pivot_root . old
umount -l /old
"""
BUILD_PYTHON = "import architectures, debian_package; print(debian_package.python_directory(architectures.native()))"
"""Runs in its own process, because `tests.chaos` and other programs cannot import the scripts in packaging/."""
INIT = "exec /usr/bin/tini-static -- sleep infinity"


@functools.cache
def shipped_python() -> Path:
    """Return the directory with the Debian package's Python and libraries. Raises: UnavailableError."""
    command = (sys.executable, "-c", BUILD_PYTHON)
    result = subprocess.run(command, cwd=CHECKOUT / "packaging", capture_output=True, text=True)
    if result.returncode and not can_reach_python_package_index():
        raise UnavailableError("Python and its libraries cannot be downloaded")
    assert result.returncode == 0, result.stderr
    return Path(result.stdout.splitlines()[-1])


class RootHost(Machine):
    """A host in the existing network namespace of the same name."""

    namespaces = ("--mount", "--uts", "--ipc", "--pid")

    def __init__(
        self,
        name: str,
        root: Path,
        python: Path,
        directory: Path,
        checkout: Path = CHECKOUT,
        disk: Path | None = None,
    ) -> None:
        """Boot the host. `directory` is an empty mount point; `disk` holds a /var/lib that outlives the host.

        `python` is `shipped_python()`, or an empty directory if the test installs weavenet itself.
        """
        super().__init__(name, ("-i", *(f"{variable}={value}" for variable, value in ENVIRONMENT.items())))
        args = (root, python, checkout, name, directory, disk or "", CHECKOUT / "build/bytecode" / root.name)
        self._power_on(SETUP, *args, init=INIT, wrapper=("nsenter", f"--net=/run/netns/{name}"))
