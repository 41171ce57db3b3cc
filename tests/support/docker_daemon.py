"""A real Docker daemon on a host of a lab, with a busybox image. Importing `pytestmark` skips a file without Docker."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from adapters.tools.lab.hosts import Lab
from tests.support.busybox import IMAGE, busybox_image
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.timeouts import TIMEOUT_S
from tests.support.waiting import eventually

pytestmark = [
    NEEDS_PRIVILEGES,
    pytest.mark.skipif(shutil.which("dockerd") is None, reason="dockerd is not installed: nothing of Docker is tested"),
    pytest.mark.skipif(not Path("/bin/busybox").exists(), reason="busybox-static is not installed: no image"),
]
NAME = f"wnd{os.getpid()}"


class Docker:
    """A daemon on one host of a lab."""

    program = "dockerd"

    def __init__(self, lab: Lab, host: str, directory: Path, *options: str) -> None:
        self.lab = lab
        self.host = host
        self._directory = directory
        self.direct = self.socket = f"unix://{directory}/docker.sock"
        self._options = options or ("--bridge=none", "--iptables=false")
        self._log = (directory / "log").open("w")
        self._start()
        command = ("docker", "-H", self.socket, "import", "-", IMAGE)
        subprocess.run(command, input=busybox_image(), capture_output=True, check=True)

    def try_to(self, *args: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(("docker", "-H", self.socket, *args), capture_output=True, text=True, check=False)

    def __call__(self, *args: str) -> str:
        result = self.try_to(*args)
        assert result.returncode == 0, result.stderr
        return result.stdout.strip()

    def skip_without_api(self, version: tuple[int, int]) -> None:
        """Skip the test if the daemon no longer serves an old version of the API."""
        oldest = self("version", "--format={{.Server.MinAPIVersion}}")
        if tuple(map(int, oldest.split("."))) > version:
            pytest.skip(f"this Docker serves only API {oldest} and later")

    def weave(self, *args: str) -> subprocess.CompletedProcess[str]:
        environment = {**self.lab.environment(self.host), "DOCKER_HOST": self.socket}
        command = self.lab.command(self.host, "weave", *args)
        return subprocess.run(command, capture_output=True, text=True, check=False, env=environment, timeout=TIMEOUT_S)

    def end(self) -> None:
        ids = self("ps", "-aq").split()
        if ids:
            self("rm", "-f", *ids)
        self._daemon.terminate()
        self._daemon.wait(TIMEOUT_S)
        self._log.close()
        # The daemon leaves its namespace mounted, and its data too if it was killed. Mounts would block the cleanup.
        for path in ("exec/netns/default", "data"):
            subprocess.run(("umount", "--lazy", f"{self._directory}/{path}"), capture_output=True, check=False)

    def _start(self) -> None:
        directory = self._directory
        args = ("--data-root", f"{directory}/data", "--exec-root", f"{directory}/exec", "--pidfile", f"{directory}/pid")
        args += ("-H", self.socket, *self._options)
        self._daemon = subprocess.Popen(
            self.lab.command(self.host, self.program, *args),
            stdout=self._log,
            stderr=self._log,
        )
        eventually(lambda: self.try_to("version").returncode == 0)
