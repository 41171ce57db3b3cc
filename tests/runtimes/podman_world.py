"""Sets up Podman 5 on the test host of `cni_world.py`, with private directories for networks, plugins and images.

Debian 12 has only Podman 4, so `micromamba` installs Podman 5 from conda-forge into the download cache.
"""

import subprocess
from pathlib import Path

from tests.runtimes.cni_world import CniHost
from tests.support import download_cache as cache
from tests.support.timeouts import TIMEOUT_S

PACKAGES = ("podman=5.8", "netavark=1.17", "aardvark-dns")
BINDS = """
mount --make-private /
for path in /etc/containers/networks /usr/local/libexec/netavark; do
    mkdir -p "$path"
    mount --bind "$0/$(basename "$path")" "$path"
done
exec "$@"
"""
"""/run/netns stays shared, as on a real host: Podman mounts namespaces there."""
CONTAINERS = """
[containers]
default_ulimits = ["nofile=1024:1024", "nproc=1024:1024"]
seccomp_profile = "{programs}/share/containers/seccomp.json"
[engine]
cgroup_manager = "cgroupfs"
events_logger = "file"
runtime = "runc"
conmon_path = ["{programs}/bin/conmon"]
helper_binaries_dir = ["{programs}/lib/podman", "{programs}/bin"]
[network]
network_config_dir = "/etc/containers/networks"
"""
"""Settings for a machine with cgroup v1 and no systemd, and Podman's standard paths, which conda-forge changes."""


def programs() -> Path:
    """Return the directory of Podman and its helper programs. Raises: cache.UnavailableError."""

    def make(path: Path) -> None:
        args = ("micromamba", "create", "--yes", "--quiet", "--channel", "conda-forge", "--prefix", path / "env")
        cache.run(*args, *PACKAGES, what="Podman 5")

    with cache.locked("podman"):
        return cache.made("podman", cache.key_of(PACKAGES), make) / "env"


class Podman:
    """Podman, with the network `weave` that `weave setup-podman` creates."""

    def __init__(self, host: CniHost, directory: Path) -> None:
        self.host = host
        self._directory, self._programs = directory, programs()
        for name in ("networks", "netavark"):
            (directory / name).mkdir()
        (directory / "containers.conf").write_text(CONTAINERS.format(programs=self._programs))
        self.run("weave", "setup-podman")

    def try_run(self, *args: str) -> subprocess.CompletedProcess[str]:
        """Run a command with the private directories mounted."""
        unshare = ("unshare", "--mount", "--propagation", "unchanged", "sh", "-c", BINDS, str(self._directory), *args)
        environment = {
            **self.host.lab.environment("A"),
            "CONTAINERS_CONF": str(self._directory / "containers.conf"),
            "PODMAN_IGNORE_CGROUPSV1_WARNING": "1",
        }
        return subprocess.run(
            self.host.lab.command("A", *unshare),
            env=environment,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            check=False,
            timeout=TIMEOUT_S,
        )

    def run(self, *args: str) -> str:
        """Run a command with the private directories mounted, and return its output; it must succeed."""
        result = self.try_run(*args)
        assert result.returncode == 0, f"{' '.join(args)}: {result.stderr}{result.stdout}"
        return result.stdout.strip()

    def podman(self, *args: str) -> str:
        """Run Podman and return its output; it must succeed."""
        return self.run(*self.command(*args))

    def command(self, *args: str) -> tuple[str, ...]:
        """Return a Podman command line that uses private image and container storage."""
        storage = (
            "--root",
            f"{self._directory}/podman",
            "--runroot",
            f"{self._directory}/podman-run",
            "--storage-driver",
            "vfs",
        )
        return (str(self._programs / "bin" / "podman"), *storage, *args)
