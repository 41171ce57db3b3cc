"""A test host that runs Docker from an unpacked Debian root, with a /var/lib that survives a power failure."""

from __future__ import annotations

import os
import shutil
import subprocess
from functools import partial
from pathlib import Path

from tests.support import waiting
from tests.support.busybox import IMAGE, busybox_image
from tests.support.root_host import CHECKOUT, RootHost
from tests.support.timeouts import SLOW_TIMEOUT_S

PROXY = "unix:///var/run/weave/weave.sock"


class DockerHost(RootHost):
    """It runs within a `with` statement, in a network namespace without a cable."""

    def __init__(self, root: Path, packages: Path, folder: Path, checkout: Path = CHECKOUT) -> None:
        self.name, self._folder = f"wnl{os.getpid()}", folder
        self._places = (root, packages, folder / "memory", checkout, folder / "disk")

    def __enter__(self) -> DockerHost:
        for name in ("memory", "disk"):
            (self._folder / name).mkdir()
        self._boot()
        try:
            self.start_docker()
            self("docker", "import", "-", IMAGE, data=busybox_image())
        except BaseException:
            self._halt()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self._halt()
        shutil.rmtree(self._folder / "disk")

    def cut_power(self) -> None:
        """End all processes, and boot with nothing but /var/lib."""
        self._halt()
        self._boot()

    def start_docker(self) -> None:
        """Start the daemon, and wait until it answers."""
        self.spawn("dockerd", log=self._folder / "dockerd.log")
        eventually(lambda: self.succeeds("docker", "version"))

    def stop_docker(self) -> None:
        """End the daemon in good order."""
        self("sh", "-c", "pid=$(cat /run/docker.pid); kill $pid; while [ -e /proc/$pid ]; do sleep 0.1; done")

    def proxied(self, *words: str) -> str:
        """Return what Docker's client says through the proxy."""
        return self("docker", "-H", PROXY, *words)

    def running(self) -> list[str]:
        """Return the names of the containers that run."""
        return sorted(self("docker", "ps", "--format={{.Names}}").split())

    def name_servers(self, container: str) -> list[str]:
        """Return the lines of a container's `resolv.conf` that are in force."""
        lines = self("docker", "exec", container, "cat", "/etc/resolv.conf").splitlines()
        return [line for line in lines if line and not line.startswith("#")]

    def _boot(self) -> None:
        subprocess.run(("ip", "netns", "add", self.name), check=True)
        subprocess.run(("ip", "-n", self.name, "link", "set", "lo", "up"), check=True)
        super().__init__(self.name, *self._places)

    def _halt(self) -> None:
        self.power_off()
        subprocess.run(("ip", "netns", "delete", self.name), check=True)


eventually = partial(waiting.eventually, timeout_s=SLOW_TIMEOUT_S)
