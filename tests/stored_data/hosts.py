"""Hosts on one LAN that run a release from the repository's history, each with its own systemd, /etc and /var/lib."""

import subprocess
import sysconfig
import venv
from pathlib import Path

from tests.docker.systemd_host import ROOT, SystemdHost
from tests.support import debian_root
from tests.support.busybox import IMAGE, busybox_image
from tests.support.machine import Machine

PACKAGES = ("adapters", "core", "crdt", "datapath")


def install_release(commit: str, directory: Path) -> None:
    """Unpack a release into a virtual environment, which has this one's libraries but cannot import today's code."""
    venv.create(directory, symlinks=True)
    site = Path(sysconfig.get_path("purelib", "venv", {"base": str(directory)}))
    archive = subprocess.check_output(("git", "-C", ROOT, "archive", commit, *PACKAGES, "packaging", "pyproject.toml"))
    subprocess.run(("tar", "-xC", site), input=archive, check=True)
    (site / "libraries.pth").write_text(f"{sysconfig.get_path('purelib')}\n")
    (directory / "weave.service").write_text((site / "packaging/weave.service").read_text())
    module = "adapters.command.cli" if (site / "adapters/command/cli.py").exists() else "adapters.control.cli"
    (directory / "bin/weave").write_text(f'#!/bin/sh\nexec {directory}/bin/python -P -m {module} "$@"\n')
    (directory / "bin/weave").chmod(0o755)


class Switch(Machine):
    """The LAN: a bridge in a network namespace of its own."""

    def boot(self) -> None:
        self._power_on("ip link add lan up type bridge")


class Host(SystemdHost):
    """The host `hostN`, with the address 198.18.0.N."""

    def __init__(self, directory: Path, number: int, release: Path | None = None) -> None:
        """`release` is a directory of `install_release`; None for today's code."""
        super().__init__(directory / f"host{number}")
        self.address = f"198.18.0.{number}"
        self._group = self._group.with_name(f"{self._group.name}-{self.name}")
        (self.disk / "etc/machine-id").write_text(f"{number:032}\n")
        (self.disk / "etc/hosts").write_text(f"127.0.0.1 localhost {self.name}\n")
        (self.disk / "etc/hostname").write_text(f"{self.name}\n")
        if release is not None:
            self._weave = str(release / "bin/weave")
            self.add_unit("weave.service", (release / "weave.service").read_text())

    def plug_into(self, switch: Switch) -> None:
        """Connect the running host to the LAN."""
        link = f"link add {self.name} netns {switch.pid} type veth peer name eth0 netns {self.pid}"
        subprocess.run(("ip", *link.split()), check=True)
        switch("ip", "link", "set", self.name, "up", "master", "lan")
        self.shell(f"hostname {self.name}; ip address add {self.address}/24 dev eth0; ip link set eth0 up")

    def start_docker(self) -> None:
        """Start Docker, with Compose and one image."""
        plugins = "/root/.docker/cli-plugins"
        self.shell(f"mount -t tmpfs none /root; mkdir -p {plugins}; ln -s {debian_root.compose()} {plugins}")
        self("systemctl", "start", "docker")
        self("docker", "import", "-", IMAGE, data=busybox_image())

    def shell(self, script: str, data: str = "") -> str:
        """Run a script that must succeed, and return its output."""
        return self("sh", "-ec", script, data=data.encode())
