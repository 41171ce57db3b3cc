"""A test host that boots systemd with systemd-resolved and D-Bus, as a desktop does.

The programs come from a Debian suite's packages, and run with that suite's libraries, so this machine needs none of
them. The host has its own `/run` and `/etc`, so they never see this machine's bus or resolver.
"""

import shlex
from pathlib import Path

from tests.docker.systemd_host import SystemdHost, eventually
from tests.support import debian_root

PACKAGES = ("base-passwd", "libc-bin", "dbus-daemon", "systemd-resolved")
MANAGERS = ("dnsmasq-base", "network-manager")
"""The further packages for the tests of network managers."""
USERS = {"messagebus": 901, "systemd-resolve": 902, "systemd-network": 903}
UNIT = "[Unit]\nDefaultDependencies=no\nAfter=dbus.service\nStartLimitIntervalSec=0\n[Service]\n"


class ResolvedHost(SystemdHost):
    """The host and its disk; `boot` starts it."""

    def __init__(self, directory: Path, suite: str = "bookworm", more_packages: tuple[str, ...] = ()) -> None:
        """Raises: UnavailableError."""
        self.root = debian_root.systemd_resolved(suite, (*PACKAGES, *more_packages))
        super().__init__(directory)
        etc = directory / "etc"
        (etc / "hostname").write_text(f"{self.name}\n")
        (etc / "nsswitch.conf").write_text("passwd: files\ngroup: files\nhosts: files dns\n")
        (etc / "passwd").write_text(
            "root:x:0:0::/root:/bin/sh\nnobody:x:65534:65534::/:/bin/false\n"
            + "".join(f"{name}:x:{number}:{number}::/:/bin/false\n" for name, number in USERS.items())
        )
        groups = {"root": 0, "nogroup": 65534, **USERS}
        (etc / "group").write_text("".join(f"{name}:x:{number}:\n" for name, number in groups.items()))
        (etc / "resolv.conf").unlink()
        (etc / "resolv.conf").symlink_to("/run/systemd/resolve/stub-resolv.conf")
        self.add_program("resolvectl", "usr/bin/resolvectl", self.root)
        bus = self.program("usr/bin/dbus-daemon", self.root)
        self.add_service(
            "dbus",
            f"ExecStartPre=mkdir -p /run/dbus\nExecStartPre=cp -r {directory}/bin/. /usr/local/bin/\n"
            f"ExecStart={bus} --config-file={self.root}/usr/share/dbus-1/system.conf --nofork --nopidfile\n"
            "ExecStartPost=sh -c 'until [ -S /run/dbus/system_bus_socket ]; do sleep 0.05; done'\n",
        )
        resolved = self.program("usr/lib/systemd/systemd-resolved", self.root)
        self.add_service("systemd-resolved", f"Type=notify\nExecStart={resolved}\n")

    @staticmethod
    def program(path: str, root: Path) -> str:
        """Return the command that runs a program of a root directory, with the libraries there."""
        [loader] = root.glob("usr/lib/*-linux-gnu/ld-linux-*.so.*")
        libraries = f"{loader.parent}:{loader.parent}/systemd"
        return shlex.join((str(loader), "--library-path", libraries, str(root / path)))

    def add_program(self, name: str, path: str, root: Path) -> None:
        """Put a program of a root directory on the PATH, from the next boot on."""
        script = self.disk / "bin" / name
        script.parent.mkdir(exist_ok=True)
        script.write_text(f'#!/bin/sh\nexec {self.program(path, root)} "$@"\n')
        script.chmod(0o755)

    def add_service(self, name: str, settings: str) -> None:
        """Enable a service that starts after D-Bus."""
        self.add_unit(f"{name}.service", UNIT.replace(f"After={name}.service\n", "") + settings)
        wants = self.disk / "units/multi-user.target.wants"
        wants.mkdir(exist_ok=True)
        (wants / f"{name}.service").symlink_to(f"../{name}.service")

    def boot(self) -> None:
        super().boot()
        eventually(lambda: self.succeeds("resolvectl", "dns"))

    def address_of(self, name: str) -> str:
        """Return the IPv4 address that the C library finds for a name; empty if it finds none."""
        return "".join(self.try_run("getent", "ahostsv4", name).stdout.split()[:1])
