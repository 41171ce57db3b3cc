"""Runs Debian's firewalld with a private D-Bus in a test host's network namespace, without installing it."""

import contextlib
import os
import re
import shutil
import subprocess
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

from tests.support import debian_root

ARCHIVES = Path(__file__).parents[3] / "build" / "firewalld"
"""The cache directory for the packages, which are downloaded and unpacked once."""
PYTHON = "/usr/bin/python3"
"""Debian's interpreter, because firewalld's modules work with no other."""
START_S = 120.0
LIBRARIES = "usr/lib/*-linux-gnu"
DBUS_CONFIG = """<!DOCTYPE busconfig PUBLIC "-//freedesktop//DTD D-Bus Bus Configuration 1.0//EN"
 "http://www.freedesktop.org/standards/dbus/1.0/busconfig.dtd">
<busconfig><type>system</type><listen>unix:path={}</listen><auth>EXTERNAL</auth><policy context="default">
<allow send_destination="*" eavesdrop="true"/><allow eavesdrop="true"/><allow own="*"/><allow user="*"/>
</policy></busconfig>
"""


class UnavailableError(Exception):
    """firewalld is unavailable on this machine; the message gives the reason."""


class Firewalld:
    """A firewalld instance for one test host."""

    def __init__(self, directory: Path, enter: Sequence[str]) -> None:
        """`enter` is the command prefix that runs a program on the host."""
        self._root = _unpacked()
        self._directory = directory
        self._enter = enter
        libraries = ":".join(str(path) for path in self._root.glob(LIBRARIES))
        variables = {
            "PYTHONPATH": str(self._root / "usr/lib/python3/dist-packages"),
            "LD_LIBRARY_PATH": libraries,
            "GI_TYPELIB_PATH": ":".join(f"{path}/girepository-1.0" for path in libraries.split(":")),
            "PATH": f"{os.environ['PATH']}:{self._root}/usr/bin",
            "DBUS_SYSTEM_BUS_ADDRESS": f"unix:path={directory}/bus",
        }
        self._environment = {**os.environ, **variables}
        assignments = (f"{name}={value}" for name, value in variables.items())
        self.client = ("env", *assignments, PYTHON, str(self._root / "usr/bin/firewall-cmd"))
        """The command that runs `firewall-cmd` for this instance."""
        paths = (f"--system-config={directory}/settings", f"--default-config={self._root}/usr/lib/firewalld")
        self._server = (PYTHON, str(self._root / "usr/sbin/firewalld"), *paths)

    def command(self, *args: str) -> str:
        """Run `firewall-cmd`, and return its stdout."""
        result = subprocess.run((*self.client, *args), capture_output=True, text=True, check=False)
        assert result.returncode == 0, f"{args}: {result.stdout}{result.stderr}"
        return result.stdout.strip()

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        """Run firewalld on the host for the duration of the block."""
        (self._directory / "bus.conf").write_text(DBUS_CONFIG.format(self._directory / "bus"))
        settings = self._directory / "settings"
        shutil.copytree(self._root / "etc/firewalld", settings)
        # Debian 12's nft cannot list a table that has an owner.
        config = settings / "firewalld.conf"
        config.write_text(config.read_text().replace("NftablesTableOwner=yes", "NftablesTableOwner=no"))
        with contextlib.ExitStack() as stack:
            log = stack.enter_context((self._directory / "log").open("w"))
            for command in (
                ("dbus-daemon", f"--config-file={self._directory / 'bus.conf'}", "--nofork", "--nopidfile"),
                (*self._enter, *self._server, "--nofork", "--nopid", "--log-target", "console"),
            ):
                process = subprocess.Popen(command, env=self._environment, stdout=log, stderr=log)
                stack.callback(process.wait)
                stack.callback(process.terminate)
                deadline = time.monotonic() + START_S
                while not self._is_ready(command):
                    assert time.monotonic() < deadline, (self._directory / "log").read_text()
                    time.sleep(0.1)
            yield

    def _is_ready(self, args: Sequence[str]) -> bool:
        if args[0] == "dbus-daemon":
            return (self._directory / "bus").exists()
        return subprocess.run((*self.client, "--state"), capture_output=True, check=False).returncode == 0


class Firewalld2(Firewalld):
    """Debian 13's version, whose rules have another structure. It runs in its own root directory."""

    def __init__(self, directory: Path, enter: Sequence[str]) -> None:
        self._root, self._directory, self._enter = debian_root.firewalld(), directory, enter
        self._environment = dict(os.environ)
        script = f"""cd {self._root}; mount --bind {directory} tmp; mount --bind /proc proc; mount --bind /dev dev
            mount -t tmpfs none run; DBUS_SYSTEM_BUS_ADDRESS=unix:path=/tmp/bus exec chroot . {PYTHON} -B "$@" """
        python = ("unshare", "--mount", "sh", "-ec", script, "sh")
        self.client = (*python, "/usr/bin/firewall-cmd")
        self._server = (*python, "/usr/sbin/firewalld", "--system-config=/tmp/settings")


def _unpacked() -> Path:
    """Return the directory in which firewalld and its missing dependencies are unpacked. Raises: Missing."""
    root = ARCHIVES / "root"
    if (root / "usr/sbin/firewalld").exists():
        return root
    ARCHIVES.mkdir(parents=True, exist_ok=True)
    try:
        plan = _run("apt-get", "--simulate", "--no-install-recommends", "install", "firewalld")
        names = [*re.findall(r"^Inst (\S+) ", plan, re.M), "firewalld"]
        _run("apt-get", "download", *dict.fromkeys(names))
        for archive in ARCHIVES.glob("*.deb"):
            _run("dpkg", "-x", str(archive), str(root))
    except (OSError, subprocess.CalledProcessError) as error:
        raise UnavailableError(f"firewalld cannot be had from Debian: {error}") from error
    return root


def _run(*args: str) -> str:
    return subprocess.run(args, cwd=ARCHIVES, capture_output=True, text=True, check=True).stdout
