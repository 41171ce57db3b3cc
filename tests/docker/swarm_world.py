"""Test hosts for Docker Swarm: sets of namespaces on one machine, each with its own Docker daemon.

/run, /var/lib and /etc/docker are kept in memory, because removing three daemons' files from a disk takes longer than
the tests.
"""

import os
import secrets
import signal
import subprocess
from pathlib import Path

from tests.support.busybox import IMAGE, busybox_image
from tests.support.machine import Machine
from tests.support.timeouts import TIMEOUT_S
from tests.support.waiting import eventually

PRIVATE_DIRECTORIES = ("/run", "/var/lib", "/etc/docker")
"""The directories that are private to each host."""
ENVIRONMENT = ("DOCKER_SERVICE_PREFER_OFFLINE_IMAGE=1",)
"""There is no registry."""


class Switch:
    """A bridge that connects the hosts."""

    def __init__(self, name: str) -> None:
        """Create the bridge in a new network namespace with this name."""
        self.name = name
        _ip("netns", "add", name)
        _ip("-n", name, "link", "add", "wire", "type", "bridge")
        _ip("-n", name, "link", "set", "wire", "up")

    def remove(self) -> None:
        """Delete the namespace and its bridge."""
        _ip("netns", "delete", self.name)


class SwarmHost(Machine):
    """One host with a daemon."""

    namespaces = ("--mount", "--uts")

    def __init__(self, switch: Switch, number: int, directory: Path, template: SwarmHost | None = None) -> None:
        """Create the host. `number` starts at 1 and is the last octet of its address.

        The plugins of `template`, which must not be enabled yet, are copied because creating them is slow.
        """
        super().__init__(f"{switch.name}-{number}", ENVIRONMENT)
        self.address = f"198.18.7.{number}"
        _ip("netns", "add", self.name)
        peer = ("peer", "name", f"h{number}", "netns", switch.name)
        _ip("-n", self.name, "link", "add", "eth0", "type", "veth", *peer)
        _ip("-n", switch.name, "link", "set", f"h{number}", "master", "wire", "up")
        for args in (("addr", "add", f"{self.address}/24", "dev", "eth0"), ("link", "set", "eth0", "up")):
            _ip("-n", self.name, *args)
        _ip("-n", self.name, "link", "set", "lo", "up")
        for path in PRIVATE_DIRECTORIES:
            Path(path).mkdir(parents=True, exist_ok=True)
        setup = "\n".join((*(f"mount -t tmpfs none {path}" for path in PRIVATE_DIRECTORIES), f"hostname {self.name}"))
        # `ip netns exec` would mount a new /sys, without the cgroup filesystems.
        self._power_on(setup, wrapper=("nsenter", f"--net=/run/netns/{self.name}"))
        if template is not None:
            self._copy_plugins(template)
        self._log = directory / f"log{number}"
        self._daemon = self._start_daemon()

    def docker(self, *args: str, data: bytes = b"") -> str:
        """Run a Docker command and return its output."""
        return self("docker", *args, data=data)

    def wait(self) -> None:
        """Wait until the daemon responds, and import the test image."""
        eventually(lambda: self.succeeds("docker", "version"))
        self.docker("import", "-", IMAGE, data=busybox_image())

    def restart_daemon(self) -> None:
        """Restart the daemon gracefully."""
        self._stop_daemon()
        self._daemon = self._start_daemon()
        eventually(lambda: self.succeeds("docker", "version"))

    def remove(self) -> None:
        """Stop all of the host's processes and remove the host."""
        containers = self.try_run("docker", "ps", "-aq").stdout.split()
        if containers:
            self.try_run("docker", "rm", "-f", *containers)
        self._stop_daemon()
        self.power_off()
        for pid in _pids_in(self.name):
            os.kill(pid, signal.SIGKILL)
        _ip("netns", "delete", self.name)

    @property
    def _plugins(self) -> Path:
        return Path(f"/proc/{self.pid}/root/var/lib/docker/plugins")

    def _copy_plugins(self, template: SwarmHost) -> None:
        """Give each copy a new ID: it names the plugin's cgroup, and runc 1.4 refuses one that is in use."""
        self._plugins.parent.mkdir()
        subprocess.run(("cp", "-a", template._plugins, self._plugins), check=True)
        for config in list(self._plugins.glob("*/config.json")):
            new_id = secrets.token_hex(32)
            config.write_text(config.read_text().replace(config.parent.name, new_id))
            config.parent.rename(self._plugins / new_id)

    def _start_daemon(self) -> subprocess.Popen[bytes]:
        return self.spawn("dockerd", "-H", "unix:///run/docker.sock", log=self._log)

    def _stop_daemon(self) -> None:
        self._daemon.terminate()
        self._daemon.wait(TIMEOUT_S)


def _pids_in(namespace: str) -> list[int]:
    output = subprocess.run(("ip", "netns", "pids", namespace), capture_output=True, text=True, check=True).stdout
    return [int(pid) for pid in output.split()]


def _ip(*args: str) -> None:
    subprocess.run(("ip", *args), check=True)
