"""Fresh test hosts with `weave` and Docker, on which the documentation's examples run exactly as written.

Each host is a network namespace with private mounts of `/etc`, `/run` and `/var/lib`, so the paths in the documentation
work unchanged. The hosts resolve each other as host1, host2 and host3. Container images are substitutes built from
busybox, so no registry is needed.
"""

import shlex
import subprocess
import sys
import threading
import uuid
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import combinations
from pathlib import Path

import pytest

from adapters.tools.lab.hosts import Lab
from tests.docs.private_directories import keeping_checkout, remove_contents
from tests.support import debian_root
from tests.support.busybox import busybox_image
from tests.support.download_cache import UnavailableError
from tests.support.labs import lab_file, quiet_lab
from tests.support.machine import Machine
from tests.support.timeouts import SLOW_TIMEOUT_S
from tests.support.waiting import eventually

HOSTS = ("host1", "host2", "host3")
MOUNTS = """
mount -t overlay overlay -o "lowerdir=/etc,upperdir=$1/etc,workdir=$1/work" /etc
mkdir -p /var/lib/docker /var/lib/weave /var/lib/weave-compose /srv
for path in /run /srv /var/lib/weave /var/lib/weave-compose /var/tmp; do mount -t tmpfs tmpfs "$path"; done
mkdir -p /run/lock /run/netns
mount --bind "$1/docker" /var/lib/docker
hostname "$2"
"""
WEB_SERVER = "httpd -f -p 80 -h /www"
IMAGES = {"nginx": WEB_SERVER, "nginx:alpine": WEB_SERVER, "alpine": "sh", "redis": "httpd -f -p 6379 -h /www"}
"""The images in the documentation's examples, with the command that each substitute runs."""
SETTLED = """settled() {
    until weave status connections | grep -q established; do sleep 0.3; done
    while weave status dns | grep -q withheld; do sleep 0.3; done
}
"""
"""A shell function for `first` comments. It waits for the network, which is up by the time a human reader moves on."""
COMPOSE = """docker() {
    case "$1 $2" in
    "compose pull") docker-compose pull --ignore-pull-failures ;;
    "compose "*) shift; docker-compose "$@" ;;
    *) command docker "$@" ;;
    esac
}
"""
"""A shell function, because Debian 12 has Compose only as a separate program, and the hosts reach no registry."""
SILENCE = """table ip silence {
    chain inbound { type filter hook prerouting priority -400; ip saddr { OTHERS } drop; }
    chain outbound { type filter hook postrouting priority 400; ip daddr { OTHERS } drop; }
}
"""
BLOCK_TIMEOUT_S = 180.0
"""The timeout for one block of commands, allowing for a busy machine."""


class _Host(Machine):
    """One of the lab's hosts. Removing the lab kills its processes."""

    namespaces = ("--mount", "--uts")

    def __init__(self, lab: Lab, name: str, home: Path) -> None:
        path = f"PATH={Path(sys.executable).parent}:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
        super().__init__(name, ("-i", "--chdir=/srv", "HOME=/srv", "TERM=dumb", path))
        self._power_on(keeping_checkout(MOUNTS), home, name, wrapper=lab.command(name))


class Machines:
    """The three hosts, from `start` to `end`."""

    def __init__(self, directory: Path, name: str) -> None:
        self._lab = quiet_lab(lab_file(name, HOSTS, launch=None, links=tuple(combinations(HOSTS, 2))))
        self._directory = directory
        self._hosts: dict[str, _Host] = {}
        self._has_docker: set[str] = set()

    def start(self) -> None:
        """Create the hosts. Docker is started only when a page first needs it."""
        self._lab.up()
        for host in HOSTS:
            home = self._directory / host
            for name in ("etc", "work", "docker"):
                (home / name).mkdir(parents=True)
            others = [f"{self._lab.address(other, host)} {other}\n" for other in HOSTS if other != host]
            (home / "etc" / "hosts").write_text("".join(("127.0.0.1 localhost\n", *others)))
            (home / "etc" / "hostname").write_text(f"{host}\n")
            (home / "etc" / "machine-id").write_text(f"{uuid.uuid4().hex}\n")
            self._hosts[host] = _Host(self._lab, host, home)

    def end(self) -> None:
        """Remove the hosts and their containers."""
        for host in sorted(self._has_docker):
            self.run(host, "docker ps -aq | xargs -r docker rm -f")
        self._lab.down()
        for machine in self._hosts.values():
            machine.power_off()

    def refresh(self, host: str) -> None:
        """Reset a host to a clean state for the next page."""
        containers = "docker ps -aq | xargs -r docker rm -f; " if host in self._has_docker else ""
        self.run(host, f"{containers}weave reset --force; ip -all netns delete; {remove_contents('/srv')}")

    def run(self, host: str, text: str) -> None:
        """Run setup or cleanup commands on a host, ignoring failures."""
        with Shell(self.command(host)) as shell:
            shell.run(text, is_strict=False)

    def command(self, host: str) -> tuple[str, ...]:
        """Return the command that starts a shell on a host."""
        return self._hosts[host].command("bash")

    def network_prefix(self, host: str) -> tuple[str, ...]:
        """Return the prefix that runs a program of this machine, such as a browser, on a host's network."""
        return tuple(self._lab.command(host))

    def need_docker(self, host: str) -> None:
        """Ensure that Docker is running on a host and has the images of the examples."""
        if host in self._has_docker:
            return
        self._has_docker.add(host)
        machine = self._hosts[host]
        machine.spawn("dockerd", log=self._directory / host / "dockerd.log")
        eventually(lambda: machine.succeeds("docker", "version"), f"Docker on {host}", timeout_s=SLOW_TIMEOUT_S)
        for name, program in IMAGES.items():
            self.add_image(host, name, busybox_image(), f"CMD {program}")

    def add_image(self, host: str, name: str, archive: bytes, *instructions: str) -> None:
        """Import an image from a tar archive, and apply Dockerfile instructions to it."""
        self._hosts[host]("docker", "import", *(f"--change={line}" for line in instructions), "-", name, data=archive)

    @contextmanager
    def silenced(self, host: str) -> Iterator[None]:
        """Drop all packets to and from a host while the body runs. To its peers, it seems to have lost power."""
        others = ", ".join(self._lab.address(other, host) for other in HOSTS if other != host)
        self._hosts[host]("nft", "-f", "-", data=SILENCE.replace("OTHERS", others).encode())
        try:
            yield
        finally:
            self._hosts[host]("nft", "delete table ip silence")


class Shell:
    """A persistent shell, so that state set by one block is visible to the next."""

    def __init__(self, command: tuple[str, ...], directory: Path | None = None) -> None:
        pipe = subprocess.PIPE
        self._process = subprocess.Popen(
            command, cwd=directory, text=True, bufsize=1, stdin=pipe, stdout=pipe, stderr=subprocess.STDOUT
        )
        assert self._process.stdin is not None
        self._process.stdin.write(SETTLED + COMPOSE)

    def __enter__(self) -> Shell:
        return self

    def __exit__(self, *_: object) -> None:
        self._process.kill()
        self._process.wait()

    def need_compose(self) -> None:
        """Use the oldest Compose that `weave compose-up` supports, or skip the test."""
        try:
            self.run(f"PATH={debian_root.compose().parent}:$PATH")
        except UnavailableError as error:
            pytest.skip(f"THE EXAMPLES WITH COMPOSE ARE NOT TESTED: {error}")

    def run_on_terminal(self, text: str) -> str:
        """Run commands in a subshell that has a terminal, and return their output."""
        return self.run(f"script --quiet --return --command {shlex.quote(f'set -e; {text}')} /dev/null")

    def run(self, text: str, *, is_strict: bool = True) -> str:
        """Run commands and return their output. With `is_strict`, a failing command raises AssertionError."""
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        end = f"end-{uuid.uuid4().hex}"
        strictness = "-e" if is_strict else "+e"
        quoted = text.replace("'", "'\\''")
        self._process.stdin.write(f"set {strictness}\neval '{quoted}' </dev/null\nset +e; echo; echo {end}\n")
        lines: list[str] = []
        # If a command hangs, kill its shell.
        watchdog = threading.Timer(BLOCK_TIMEOUT_S, self._process.kill)
        watchdog.start()
        try:
            for line in self._process.stdout:
                if line.strip() == end:
                    return "".join(lines).strip("\n")
                lines.append(line)
        finally:
            watchdog.cancel()
        raise AssertionError(f"this failed:\n{text}\nafter it had printed:\n{''.join(lines)}")
