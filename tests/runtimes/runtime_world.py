"""Sets up containerd and Podman on the test host of `cni_world.py`, with private state and plugin directories."""

from __future__ import annotations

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
root = "{folder}/root"
state = "{folder}/state"
disabled_plugins = ["io.containerd.grpc.v1.cri"]
[grpc]
address = "{folder}/containerd.sock"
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

    def __init__(self, host: CniHost, folder: Path) -> None:
        self.host = host
        self._folder = folder
        self._daemon: subprocess.Popen[bytes] | None = None
        for name in ("networks", "plugins"):
            (folder / name).mkdir()
        (folder / "containerd.toml").write_text(CONTAINERD.format(folder=folder))
        (folder / "containers.conf").write_text(CONTAINERS)
        self.run("weave", "setup-cni")

    def run(self, *words: str) -> str:
        """Run a command with the private directories mounted, and return its output; it must succeed."""
        inside = ("unshare", "--mount", "--propagation", "unchanged", "sh", "-c", BINDS, str(self._folder), *words)
        done = subprocess.run(
            self.host.lab.command("A", *inside),
            env={**self.host.lab.environment("A"), "CONTAINERS_CONF": str(self._folder / "containers.conf")},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            check=False,
            timeout=TIMEOUT_S,
        )
        assert done.returncode == 0, f"{' '.join(words)}: {done.stderr}{done.stdout}"
        return done.stdout.strip()

    def ctr(self, *words: str) -> str:
        """Run `ctr`, containerd's client, and return its output."""
        if self._daemon is None:
            self._start_containerd()
        return self.run("ctr", "-a", f"{self._folder}/containerd.sock", *words)

    def podman(self, *words: str) -> str:
        """Run Podman and return its output."""
        own = ("--root", f"{self._folder}/podman", "--runroot", f"{self._folder}/podman-run", "--storage-driver", "vfs")
        return self.run("podman", *own, *words)

    def end(self) -> None:
        """Stop the daemon."""
        if self._daemon is not None:
            self._daemon.terminate()
            self._daemon.wait(TIMEOUT_S)

    def _start_containerd(self) -> None:
        command = self.host.lab.command("A", "containerd", "--config", f"{self._folder}/containerd.toml")
        with (self._folder / "containerd.log").open("w") as log:
            self._daemon = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        eventually((self._folder / "containerd.sock").exists)


def need(*programs: str) -> None:
    """Skip the test with installation advice if a program is missing."""
    missing = [program for program in programs if shutil.which(program) is None]
    if missing:
        pytest.skip(f"{', '.join(missing)} is not installed here: run './setup.sh .venv test'")
