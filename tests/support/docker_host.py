"""A test host that runs Docker from an unpacked Debian root, with a /var/lib that survives a power failure."""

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
    """A host that runs for the duration of a `with` block, in an isolated network namespace."""

    dockerd_options: tuple[str, ...] = ()

    def __init__(self, root: Path, python: Path, directory: Path, checkout: Path = CHECKOUT) -> None:
        self.name, self._directory = f"wnl{os.getpid()}", directory
        self._paths = (root, python, directory / "memory", checkout, directory / "disk")

    def __enter__(self) -> DockerHost:
        for name in ("memory", "disk"):
            (self._directory / name).mkdir()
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
        shutil.rmtree(self._directory / "disk")

    def cut_power(self) -> None:
        """Kill all processes, and boot again; only /var/lib is kept."""
        self._halt()
        self._boot()

    def start_docker(self) -> None:
        """Start the daemon, and wait until it responds."""
        self.spawn("dockerd", *self.dockerd_options, log=self._directory / "dockerd.log")
        eventually(lambda: self.succeeds("docker", "version"))

    def stop_docker(self) -> None:
        """Stop the daemon gracefully."""
        self("sh", "-c", "pid=$(cat /run/docker.pid); kill $pid; while [ -e /proc/$pid ]; do sleep 0.1; done")

    def proxied(self, *args: str) -> str:
        """Run a Docker command through the proxy, and return its output."""
        return self("docker", "-H", PROXY, *args)

    def running(self) -> list[str]:
        """Return the names of the running containers."""
        return sorted(self("docker", "ps", "--format={{.Names}}").split())

    def dns_servers(self, container: str) -> list[str]:
        """Return the lines of a container's `resolv.conf` without comments and empty lines."""
        lines = self("docker", "exec", container, "cat", "/etc/resolv.conf").splitlines()
        return [line for line in lines if line and not line.startswith("#")]

    def _boot(self) -> None:
        subprocess.run(("ip", "netns", "add", self.name), check=True)
        subprocess.run(("ip", "-n", self.name, "link", "set", "lo", "up"), check=True)
        super().__init__(self.name, *self._paths)

    def _halt(self) -> None:
        self.power_off()
        subprocess.run(("ip", "netns", "delete", self.name), check=True)


eventually = partial(waiting.eventually, timeout_s=SLOW_TIMEOUT_S)
