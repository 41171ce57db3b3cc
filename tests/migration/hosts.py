"""Hosts with systemd and Docker in namespaces, on one switch. They have the interface of `VirtualMachine`."""

import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from tests.docker.systemd_host import SystemdHost

PATH = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
PYTHON = Path(sys.base_prefix).resolve()
KEEP_PYTHON = f"ExecStart=mount --mkdir --bind {PYTHON} {{disk}}{PYTHON}\n" if PYTHON.is_relative_to("/opt") else ""
"""A host's own `/opt` must not hide the interpreter of `weave`."""
UNITS = {
    # Weave Net installs its CNI plugin in /opt, and its script goes before our command on the search path.
    "private.service": "[Unit]\nDefaultDependencies=no\n[Service]\nType=oneshot\nRemainAfterExit=yes\n"
    f"{KEEP_PYTHON}"
    "ExecStart=mount --rbind {disk}/opt /opt\nExecStart=mount --bind {disk}/sbin /usr/local/sbin\n"
    "ExecStart=mount --make-rshared /\n"
    "ExecStart=sh -c 'until ip route | grep -q default; do sleep 0.05; done'\n",
    "basic.target": "[Unit]\nDefaultDependencies=no\nRequires=private.service\nAfter=private.service\n",
    "multi-user.target": "[Unit]\nDefaultDependencies=no\nWants=docker.socket docker.service\n",
    "docker.service": "[Unit]\nRequires=docker.socket basic.target\nAfter=docker.socket\n[Service]\nType=notify\n"
    "TimeoutStartSec=300\nExecStart=dockerd -H fd:// --exec-opt native.cgroupdriver=cgroupfs\n",
}
RUNC = r"""#!/bin/sh
# Docker 20.10 gives a privileged container every capability, and runc fails if this machine lacks one.
for word; do
    [ "$previous" != --bundle ] || sed -i 's/"CAP_SYS_RESOURCE",//g' "$word/config.json"
    previous=$word
done
exec /usr/sbin/runc "$@"
"""
CAP_SYS_RESOURCE = 24


@contextmanager
def namespace_hosts(directory: Path, count: int) -> Iterator[tuple[NamespaceHost, ...]]:
    """Boot the hosts, and remove them and their bridge afterwards."""
    switch = f"weave-migration-{os.getpid()}"
    with ExitStack() as stack:
        _ip("netns", "add", switch)
        stack.callback(_ip, "netns", "delete", switch)
        _ip("-n", switch, "link", "add", "br0", "up", "type", "bridge")
        hosts = tuple(NamespaceHost(number, directory, switch) for number in range(1, count + 1))
        for host in hosts:
            host.power_on()
            stack.callback(host.power_off)
        yield hosts


class NamespaceHost:
    """Host N is `hostN` at 198.18.2.N. Its `/etc`, `/var/lib`, `/opt` and `/usr/local/sbin` survive a reboot."""

    def __init__(self, number: int, directory: Path, switch: str) -> None:
        self.name, self.address = f"host{number}", f"198.18.2.{number}"
        self._switch = switch
        self._boots = 0
        self._host = host = SystemdHost(directory / self.name)
        host._group = host._group.with_name(f"{host._group.name}-{self.name}")
        for subdirectory in ("opt", "sbin", "var/lib/dbus"):
            (host.disk / subdirectory).mkdir()
        (host.disk / "etc/hostname").write_text(f"{self.name}\n")
        (host.disk / "etc/machine-id").write_text(f"{number:032}\n")
        (host.disk / "etc/resolv.conf").write_text("nameserver 198.18.2.254\n")
        shutil.copy("/etc/protocols", host.disk / "etc")
        for name, text in UNITS.items():
            host.add_unit(name, text.replace("{disk}", str(host.disk)))
        bounding = Path("/proc/self/status").read_text().partition("CapBnd:")[2].split()[0]
        if not int(bounding, 16) >> CAP_SYS_RESOURCE & 1:
            (host.disk / "sbin/runc").write_text(RUNC)
            (host.disk / "sbin/runc").chmod(0o755)
        # Weave Net's image has only the legacy backend, so its hosts must use that one.
        for name in ("iptables", "iptables-save", "iptables-restore"):
            (host.disk / "sbin" / name).symlink_to("/usr/sbin/xtables-legacy-multi")
        (host.disk / "sbin/python3").symlink_to(os.path.realpath(sys.executable))

    def run(self, script: str) -> str:
        """Run shell commands that must succeed, and return their standard output."""
        result = self.try_run(script)
        assert not result.returncode, f"{self.name}: {script}: exit {result.returncode}\n{result.stdout}{result.stderr}"
        return result.stdout.strip()

    def try_run(self, script: str) -> subprocess.CompletedProcess[str]:
        return self._host.do("sh", "-c", script, env=(PATH,))

    def upload(self, file: Path, target: str) -> None:
        self.run(f"cp {file} {target}")

    def power_on(self) -> None:
        self._host.boot()
        self._boots += 1
        port, pid = f"{self.name}-{self._boots}", str(self._host.pid)
        mac = f"52:54:00:00:00:0{self.name[-1]}"
        _ip("-n", self._switch, "link", "add", port, "type", "veth", "peer", "eth0", "address", mac, "netns", pid)
        _ip("-n", self._switch, "link", "set", port, "master", "br0", "up")
        self.run(f"ip addr add {self.address}/24 dev eth0; ip link set eth0 up; ip route add default via 198.18.2.254")
        self.run("systemctl start docker")

    def power_off(self) -> None:
        self._host.crash()

    def reboot(self) -> None:
        """Cut the power, and boot."""
        self.power_off()
        self.power_on()


def _ip(*args: str) -> None:
    subprocess.run(("ip", *args), check=True)
