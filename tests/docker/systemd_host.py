"""A test host that runs systemd as PID 1 in its own namespaces, with only the units that the tests need.

Its disk is a directory that holds `/etc` and `/var/lib`, and survives a simulated reboot: `crash` kills all processes,
and `boot` lets systemd start the enabled units with an empty `/run`.
"""

import contextlib
import os
import shutil
import subprocess
import sys
from collections.abc import Sequence
from functools import partial
from pathlib import Path

import pytest

from tests.support import other_docker, waiting
from tests.support.machine import Machine
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.timeouts import BOOT_TIMEOUT_S

ROOT = Path(__file__).parents[2]
SYSTEMD = Path("/lib/systemd/systemd")
CGROUP_ROOT = next(
    (path for path in map(Path, ("/sys/fs/cgroup/unified", "/sys/fs/cgroup")) if (path / "cgroup.procs").exists()), None
)
"""The mount point of the cgroup v2 hierarchy, in which systemd tracks the processes of its units."""
NEEDS = [
    NEEDS_PRIVILEGES,
    pytest.mark.skipif(not SYSTEMD.exists(), reason="systemd is not installed: its unit is not tested"),
    pytest.mark.skipif(
        CGROUP_ROOT is None, reason="there are no control groups of version 2: systemd's unit is not tested"
    ),
]
WEAVE = str(Path(sys.executable).with_name("weave"))
UNIT = "system.slice/weave.service"
TARGETS = ("sysinit", "basic", "shutdown", "network-online", "multi-user")
ETC = ("alternatives", "docker", "group", "hosts", "ld.so.cache", "nsswitch.conf", "passwd", "ssl")
"""The entries of /etc that programs need. Copying more could leak this machine's settings into the host."""
SETUP = f"""
mount -t proc proc /proc
mount -t sysfs sysfs /sys
mount -t bpf bpf /sys/fs/bpf
mount -t tmpfs tmpfs /run
mount -t cgroup2 cgroup2 /sys/fs/cgroup
for path in /etc /var/lib; do mount --bind "$1$path" $path; done
mount -t tmpfs tmpfs /usr/local/bin
ln -s "$2" /usr/local/bin/weave
{other_docker.mount_command()}
ip link set lo up
export container=test SYSTEMD_UNIT_PATH="/etc/systemd/system:$1/units"
"""
INIT = "exec /lib/systemd/systemd --system --unit=multi-user.target --log-target=console --show-status=0"
PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
# systemctl would otherwise notice that its root differs from that of this machine's init process.
ENVIRONMENT = ("-i", f"PATH={PATH}", "HOME=/root", "SYSTEMD_IGNORE_CHROOT=1")
DOCKER = {
    "docker.socket": "[Socket]\nListenStream=/run/docker.sock\n[Install]\nWantedBy=multi-user.target\n",
    "docker.service": "[Unit]\nRequires=docker.socket\nAfter=docker.socket\n[Service]\nType=notify\n"
    "ExecStart=dockerd -H fd:// --bridge=none --iptables=false --exec-opt native.cgroupdriver=cgroupfs\n"
    "[Install]\nWantedBy=multi-user.target\n",
}
HELPER_MODULES = ("adapters.dns_server", "adapters.docker_proxy", "adapters.docker_plugin", "datapath.sleeve")


eventually = partial(waiting.eventually, timeout_s=BOOT_TIMEOUT_S)


class SystemdHost(Machine):
    """The host and its disk; `boot` starts it."""

    namespaces = (*Machine.namespaces, "--cgroup")
    timeout_s = BOOT_TIMEOUT_S

    def __init__(self, directory: Path) -> None:
        super().__init__(directory.name, ENVIRONMENT)
        self.disk = directory
        for subdirectory in ("units", "etc/systemd/system", "etc/default", "var/lib"):
            (directory / subdirectory).mkdir(parents=True)
        for name in ETC:
            path = Path("/etc", name)
            if path.is_dir():
                shutil.copytree(path, directory / "etc" / name, symlinks=True)
            elif path.exists():
                shutil.copy(path, directory / "etc")
        (directory / "etc/resolv.conf").write_text("nameserver 127.0.0.9\n")
        (directory / "etc/machine-id").write_text(f"{'0' * 31}1\n")
        shutil.copy(ROOT / "packaging" / "weave.service", directory / "units")
        for name in TARGETS:
            self.add_unit(f"{name}.target", "[Unit]\nDefaultDependencies=no\n")
        for name, text in DOCKER.items():
            self.add_unit(name, text)
        # There is no journal.
        self.add_unit(
            "service.d/log.conf", f"[Service]\nStandardOutput=append:{directory}/log\nStandardError=inherit\n"
        )
        self._weave = WEAVE
        self._group = Path(str(CGROUP_ROOT), f"weavenet-test-{os.getpid()}")

    def add_unit(self, name: str, text: str) -> None:
        """Write a unit file or a drop-in."""
        file = self.disk / "units" / name
        file.parent.mkdir(exist_ok=True)
        file.write_text(text)

    def boot(self) -> None:
        """Start systemd, and wait until it has started the enabled units."""
        self._group.mkdir()
        in_cgroup = ("sh", "-c", f'echo $$ > {self._group}/cgroup.procs; exec "$@"', "sh")
        self._power_on(SETUP, self.disk, self._weave, init=INIT, wrapper=in_cgroup, log=self.disk / "console")
        eventually(lambda: self.run("systemctl", "is-active", "multi-user.target") == "active")

    def install(self, weave: str) -> None:
        """Install another program as the `weave` command; this persists across reboots."""
        self._weave = weave
        self.run("ln", "-sf", weave, "/usr/local/bin/weave")

    def run_package_script(self, name: str, *args: str) -> subprocess.CompletedProcess[str]:
        """Run a maintainer script of the Debian package for the command that is installed."""
        script = (ROOT / "packaging/debian" / name).read_text().replace("home=/usr/lib/weavenet\n", "home=/run/deb\n")
        assert "/usr/lib" not in script
        self.run("mkdir", "-p", "/run/deb/bin")
        self.run("ln", "-sf", "/usr/local/bin/weave", "/run/deb/bin/")
        self.run(
            "sh", "-c", f"""echo 'exec {sys.executable} "$@"' > /run/deb/bin/python3; chmod +x /run/deb/bin/python3"""
        )
        return self.do("sh", "-c", script, name, *args)

    def crash(self) -> None:
        """Kill all processes at once, and discard the host's kernel state."""
        self.power_off()
        eventually(self._is_gone)

    def _is_gone(self) -> bool:
        """Remove the cgroups; return False if a process has not exited yet."""
        try:
            for directory, _, _ in os.walk(self._group, topdown=False):
                os.rmdir(directory)
        except OSError:
            return False
        return True

    def do(self, *args: str, env: Sequence[str] = ()) -> subprocess.CompletedProcess[str]:
        """Run a command as if from a login shell. `env` contains `NAME=VALUE` entries."""
        # The command runs in the cgroup of the test process, not in one of the host's units.
        return self.try_run(*env, *args)

    def run(self, *args: str) -> str:
        """Run a command; return its stdout, or its stderr if stdout is empty."""
        result = self.do(*args)
        return result.stdout.strip() or result.stderr.strip()

    def agent(self) -> str:
        """Return the process id of the unit's agent; "0" if there is none."""
        return self.run("systemctl", "show", "--property=MainPID", "--value", "weave")

    def processes(self) -> dict[str, str]:
        """Return the Python module of each helper process in the unit's cgroup, keyed by PID."""
        modules = {}
        try:
            pids = (self._group / UNIT / "cgroup.procs").read_text().split()
        except FileNotFoundError:
            return {}
        for pid in pids:
            # Short-lived children of the agent may already have exited.
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                args = Path(f"/proc/{pid}/cmdline").read_text().split("\0")
                module = next((arg for arg in args if arg in HELPER_MODULES), "")
                if module:
                    modules[pid] = module
        return modules
