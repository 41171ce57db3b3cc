"""Sets up containerd and Podman on the test host of `cni_world.py`, with private state and plugin directories."""

import shutil
import subprocess
from pathlib import Path

import pytest

from tests.runtimes.cni_world import CniHost
from tests.support.timeouts import TIMEOUT_S
from tests.support.waiting import eventually

BINDS = """
mount --make-private /
mkdir -p /etc/cni/net.d /opt/cni/bin
mount --bind "$0/networks" /etc/cni/net.d
mount --bind "$0/plugins" /opt/cni/bin
exec "$@"
"""
"""/run/netns stays shared, as on a real host: Podman mounts namespaces there."""
CONTAINERD = """
version = 2
root = "{directory}/root"
state = "{directory}/state"
disabled_plugins = ["io.containerd.grpc.v1.cri"]
[grpc]
address = "{directory}/containerd.sock"
"""
CONTAINERS = """
[containers]
default_ulimits = ["nofile=1024:1024", "nproc=1024:1024"]
[engine]
cgroup_manager = "cgroupfs"
events_logger = "file"
runtime = "runc"
[network]
network_backend = "cni"
"""
"""Podman's settings for CNI, on a machine with cgroup v1 and no systemd."""


class Runtimes:
    """containerd and Podman, for which `weave setup-cni` has installed the plugin."""

    def __init__(self, host: CniHost, directory: Path) -> None:
        self.host = host
        self._directory = directory
        self._daemon: subprocess.Popen[bytes] | None = None
        for name in ("networks", "plugins"):
            (directory / name).mkdir()
        (directory / "containerd.toml").write_text(CONTAINERD.format(directory=directory))
        (directory / "containers.conf").write_text(CONTAINERS)
        self.run("weave", "setup-cni")

    def run(self, *args: str) -> str:
        """Run a command with the private directories mounted, and return its output; it must succeed."""
        unshare = ("unshare", "--mount", "--propagation", "unchanged", "sh", "-c", BINDS, str(self._directory), *args)
        result = subprocess.run(
            self.host.lab.command("A", *unshare),
            env={**self.host.lab.environment("A"), "CONTAINERS_CONF": str(self._directory / "containers.conf")},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            check=False,
            timeout=TIMEOUT_S,
        )
        assert result.returncode == 0, f"{' '.join(args)}: {result.stderr}{result.stdout}"
        return result.stdout.strip()

    def ctr(self, *args: str) -> str:
        """Run `ctr`, containerd's client, and return its output."""
        if self._daemon is None:
            self._start_containerd()
        return self.run("ctr", "-a", f"{self._directory}/containerd.sock", *args)

    def podman(self, *args: str) -> str:
        """Run Podman and return its output."""
        storage = (
            "--root",
            f"{self._directory}/podman",
            "--runroot",
            f"{self._directory}/podman-run",
            "--storage-driver",
            "vfs",
        )
        return self.run("podman", *storage, *args)

    def end(self) -> None:
        """Stop the daemon."""
        if self._daemon is not None:
            self._daemon.terminate()
            self._daemon.wait(TIMEOUT_S)

    def _start_containerd(self) -> None:
        command = self.host.lab.command("A", "containerd", "--config", f"{self._directory}/containerd.toml")
        with (self._directory / "containerd.log").open("w") as log:
            self._daemon = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        eventually((self._directory / "containerd.sock").exists)


def need(*programs: str) -> None:
    """Skip the test with installation advice if a program is missing."""
    missing = [program for program in programs if shutil.which(program) is None]
    if missing:
        pytest.skip(f"{', '.join(missing)} is not installed here: run './setup.sh .venv test'")
