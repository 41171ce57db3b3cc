"""Hosts that have a Docker daemon and a network of their own, on one machine: namespaces, with a /run, /var/lib and
/etc/docker in memory that are gone with the host. On a disk, removing three daemons' files takes longer than the tests.
"""

from __future__ import annotations

import io
import os
import signal
import subprocess
import tarfile
from pathlib import Path

from tests.support.docker_daemon import IMAGE, PROGRAMS
from tests.support.timeouts import TIMEOUT_S
from tests.support.waiting import eventually

PLACES = ("/run", "/var/lib", "/etc/docker")
"""What each host has for itself."""
DAEMON_ENVIRONMENT = {"DOCKER_SERVICE_PREFER_OFFLINE_IMAGE": "1"}
"""There is no registry."""


class Wire:
    """A switch that hosts are plugged into."""

    def __init__(self, name: str) -> None:
        """Take the name of its namespace."""
        self.name = name
        _ip("netns", "add", name)
        _ip("-n", name, "link", "add", "wire", "type", "bridge")
        _ip("-n", name, "link", "set", "wire", "up")

    def remove(self) -> None:
        """Remove it."""
        _ip("netns", "delete", self.name)


class SwarmHost:
    """One host with a daemon."""

    def __init__(self, wire: Wire, number: int, folder: Path, like: SwarmHost | None = None) -> None:
        """Make the host; `number` is from 1 and the end of its address.

        `like` is one whose plugins it has, too, as they are before they are enabled: making them takes long.
        """
        self.name = f"{wire.name}-{number}"
        self.address = f"198.18.7.{number}"
        _ip("netns", "add", self.name)
        peer = ("peer", "name", f"h{number}", "netns", wire.name)
        _ip("-n", self.name, "link", "add", "eth0", "type", "veth", *peer)
        _ip("-n", wire.name, "link", "set", f"h{number}", "master", "wire", "up")
        for words in (("addr", "add", f"{self.address}/24", "dev", "eth0"), ("link", "set", "eth0", "up")):
            _ip("-n", self.name, *words)
        _ip("-n", self.name, "link", "set", "lo", "up")
        for place in PLACES:
            Path(place).mkdir(parents=True, exist_ok=True)
        mounts = (f"mount -t tmpfs none {place}" for place in PLACES)
        script = " && ".join((*mounts, f"hostname {self.name}", "echo ok", "exec sleep infinity"))
        # Not `ip netns exec`: it would mount another /sys, without control groups.
        enter = ("nsenter", f"--net=/run/netns/{self.name}", "unshare", "-m", "-u", "--propagation", "private")
        self._holder = subprocess.Popen((*enter, "sh", "-c", script), stdout=subprocess.PIPE)
        assert self._holder.stdout is not None
        assert self._holder.stdout.readline() == b"ok\n"
        if like is not None:
            self._plugins.parent.mkdir()
            subprocess.run(("cp", "-a", like._plugins, self._plugins), check=True)
        self._log = (folder / f"log{number}").open("w")
        self._daemon = self._start_daemon()

    def run(self, *words: str, data: bytes | None = None) -> subprocess.CompletedProcess[str]:
        """Run a command on the host."""
        done = subprocess.run(self._command(words), input=data, capture_output=True, timeout=TIMEOUT_S, check=False)
        return subprocess.CompletedProcess(words, done.returncode, done.stdout.decode(), done.stderr.decode())

    def docker(self, *words: str, data: bytes | None = None) -> str:
        """Return what Docker says."""
        done = self.run("docker", *words, data=data)
        assert done.returncode == 0, f"docker {words[:3]}: {done.stderr}"
        return done.stdout.strip()

    def wait(self) -> None:
        """Wait until the daemon answers, and give it the image."""
        eventually(lambda: self.run("docker", "version").returncode == 0)
        with io.BytesIO() as file:
            with tarfile.open(fileobj=file, mode="w") as tar:
                tar.add("/bin/busybox", "bin/busybox")
                for program in (*PROGRAMS, "nslookup"):
                    link = tarfile.TarInfo(f"bin/{program}")
                    link.type, link.linkname = tarfile.SYMTYPE, "busybox"
                    tar.addfile(link)
            data = file.getvalue()
        self.docker("import", "-", IMAGE, data=data)

    def restart_daemon(self) -> None:
        """Start the daemon again, in order."""
        self._end_daemon()
        self._daemon = self._start_daemon()
        eventually(lambda: self.run("docker", "version").returncode == 0)

    def remove(self) -> None:
        """End all that runs there, and remove it."""
        containers = self.run("docker", "ps", "-aq").stdout.split()
        if containers:
            self.run("docker", "rm", "-f", *containers)
        self._end_daemon()
        self._log.close()
        self._holder.kill()
        self._holder.wait()
        for pid in _inhabitants(self.name):
            os.kill(pid, signal.SIGKILL)
        _ip("netns", "delete", self.name)

    @property
    def _plugins(self) -> Path:
        return Path(f"/proc/{self._holder.pid}/root/var/lib/docker/plugins")

    def _start_daemon(self) -> subprocess.Popen[bytes]:
        command = self._command(("dockerd", "-H", "unix:///run/docker.sock"))
        environment = {**os.environ, **DAEMON_ENVIRONMENT}
        return subprocess.Popen(command, stdout=self._log, stderr=self._log, env=environment)

    def _end_daemon(self) -> None:
        self._daemon.terminate()
        self._daemon.wait(TIMEOUT_S)

    def _command(self, words: tuple[str, ...]) -> tuple[str, ...]:
        return ("nsenter", f"--target={self._holder.pid}", "--net", "--mount", "--uts", "--", *words)


def _inhabitants(namespace: str) -> list[int]:
    found = subprocess.run(("ip", "netns", "pids", namespace), capture_output=True, text=True, check=True).stdout
    return [int(pid) for pid in found.split()]


def _ip(*words: str) -> None:
    subprocess.run(("ip", *words), check=True)
