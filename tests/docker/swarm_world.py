"""Test hosts for Docker Swarm: sets of namespaces on one machine, each with its own Docker daemon.

/run, /var/lib and /etc/docker are kept in memory, because removing three daemons' files from a disk takes longer than
the tests.
"""

from __future__ import annotations

import os
import signal
import subprocess
from pathlib import Path

from tests.support.busybox import IMAGE, busybox_image
from tests.support.machine import Machine
from tests.support.timeouts import TIMEOUT_S
from tests.support.waiting import eventually

PLACES = ("/run", "/var/lib", "/etc/docker")
"""What each host has for itself."""
ENVIRONMENT = ("DOCKER_SERVICE_PREFER_OFFLINE_IMAGE=1",)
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


class SwarmHost(Machine):
    """One host with a daemon."""

    namespaces = ("--mount", "--uts")

    def __init__(self, wire: Wire, number: int, folder: Path, like: SwarmHost | None = None) -> None:
        """Make the host; `number` is from 1 and the end of its address.

        `like` is one whose plugins it has, too, as they are before they are enabled: making them takes long.
        """
        super().__init__(f"{wire.name}-{number}", ENVIRONMENT)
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
        setup = "\n".join((*(f"mount -t tmpfs none {place}" for place in PLACES), f"hostname {self.name}"))
        # Not `ip netns exec`: it would mount another /sys, without control groups.
        self._power_on(setup, wrapper=("nsenter", f"--net=/run/netns/{self.name}"))
        if like is not None:
            self._plugins.parent.mkdir()
            subprocess.run(("cp", "-a", like._plugins, self._plugins), check=True)
        self._log = folder / f"log{number}"
        self._daemon = self._start_daemon()

    def docker(self, *words: str, data: bytes = b"") -> str:
        """Return what Docker says."""
        return self("docker", *words, data=data)

    def wait(self) -> None:
        """Wait until the daemon answers, and give it the image."""
        eventually(lambda: self.succeeds("docker", "version"))
        self.docker("import", "-", IMAGE, data=busybox_image())

    def restart_daemon(self) -> None:
        """Start the daemon again, in order."""
        self._end_daemon()
        self._daemon = self._start_daemon()
        eventually(lambda: self.succeeds("docker", "version"))

    def remove(self) -> None:
        """End all that runs there, and remove it."""
        containers = self.try_run("docker", "ps", "-aq").stdout.split()
        if containers:
            self.try_run("docker", "rm", "-f", *containers)
        self._end_daemon()
        self.power_off()
        for pid in _inhabitants(self.name):
            os.kill(pid, signal.SIGKILL)
        _ip("netns", "delete", self.name)

    @property
    def _plugins(self) -> Path:
        return Path(f"/proc/{self.pid}/root/var/lib/docker/plugins")

    def _start_daemon(self) -> subprocess.Popen[bytes]:
        return self.spawn("dockerd", "-H", "unix:///run/docker.sock", log=self._log)

    def _end_daemon(self) -> None:
        self._daemon.terminate()
        self._daemon.wait(TIMEOUT_S)


def _inhabitants(namespace: str) -> list[int]:
    found = subprocess.run(("ip", "netns", "pids", namespace), capture_output=True, text=True, check=True).stdout
    return [int(pid) for pid in found.split()]


def _ip(*words: str) -> None:
    subprocess.run(("ip", *words), check=True)
