"""Runs a lab: hosts are network namespaces with their own agents, connected by veth pairs.

`weave lab`, the demo, the benchmarks and the kernel tests all use `Lab`. Its only state is the lab file and the marks
of cut and powered-off hosts; the rest is read from the kernel each time. The lifecycle is `up`, any number of faults,
`run` and `launch` calls, and `down`. As a context manager, it always calls `down`.

Each link gets a /30 from 198.18.0.0/15, the benchmarking range of RFC 2544. There are no other routes, so unlinked
hosts can reach each other only through the overlay.
"""

import hashlib
import ipaddress
import os
import shutil
import subprocess
import sys
from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path
from types import TracebackType

from adapters.tools.lab import docker, kernel
from adapters.tools.lab.file import Container, Host, LabError, LabFile, Link
from adapters.tools.lab.kernel import Namespace
from core.defaults import DNS_DOMAIN, DNS_SERVER

UNDERLAY = ipaddress.IPv4Network("198.18.0.0/15")
LINK_PREFIX = 30
COMMAND_TIMEOUT_S = 60.0
"""Longer than any launch on a loaded two-core machine; a command that hangs must not hang the lab."""
CAPABILITIES = {"CAP_NET_ADMIN": 12, "CAP_SYS_ADMIN": 21}
"""What a lab needs, with the bit numbers of linux/capability.h."""
COPY_NAME = "lab.toml"
CUT, OFF = "cut", "off"
"""Files in a host's directory that mark it as cut off or as powered off."""
RESOLVER_NAME = "resolv.conf"
DOMAIN = DNS_DOMAIN.removesuffix(".")
# The bind mount is private to the command, so the machine's own file is unchanged.
WITH_RESOLVER = 'mount --bind "$0" /etc/resolv.conf && exec "$@"'


def _print(line: str) -> None:
    print(line, flush=True)


class Lab:
    """A lab created from a lab file. See the module docstring for its lifecycle."""

    def __init__(
        self,
        file: LabFile,
        *,
        text: str = "",
        say: Callable[[str], None] = _print,
        exposes: bool = True,
        timeout_s: float = COMMAND_TIMEOUT_S,
    ) -> None:
        """Take a validated file, its source text (kept for `weave lab launch`), and a callback for progress messages.

        `exposes` runs `weave expose` on the hosts of a lab with names, which needs a kernel with NAT.
        """
        self._exposes = exposes
        self._timeout_s = timeout_s
        self.file = file
        self._text = text
        self._report_progress = say

    def __enter__(self) -> Lab:
        """Bring the lab up."""
        self.up()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Take the lab down."""
        self.down()

    # -- up and down -------------------------------------------------------------------------------------------------

    def up(self, project: Path | None = None, *, is_forced: bool = False) -> None:
        """Create the hosts, links and containers, start the agents, and attach the containers.

        Hosts with Docker get a copy of `project`, and can write to this machine's other files only if `is_forced`.
        If any step fails, the lab is removed again. Raises: LabError.
        """
        require_root()
        _require_capabilities()
        self._require_fresh()
        try:
            if self.file.docker:
                docker.prepare(self.file.name, project, is_forced=is_forced)
            self._make_namespaces()
            self._make_links()
            if self.file.docker:
                self._start_docker()
            self._start_hosts(self.file.hosts)
        except BaseException:
            self._report_progress(f"lab {self.file.name}: cleaning up")
            self.down()
            raise
        self._report_progress(
            f"lab {self.file.name} is up; try: weave lab exec {self.file.hosts[0].name} -- weave status"
        )

    def down(self) -> None:
        """Remove everything of this lab, also after a crash. Raises: LabError."""
        remove(self.file.name, self._report_progress)

    def _require_fresh(self) -> None:
        existing = [namespace for namespace in kernel.namespaces() if namespace.lab == self.file.name]
        if not existing and self.file.name not in kernel.labs_with_files():
            return
        hosts = [namespace.host for namespace in existing if namespace.container is None]
        missing = [host.name for host in self.file.hosts if host.name not in hosts]
        state = f"partly up (missing: {', '.join(missing)})" if missing else "already up"
        raise LabError(f"lab {self.file.name} is {state}; run 'weave lab down {self.file.name}' first")

    def _make_namespaces(self) -> None:
        self._report_progress(f"lab {self.file.name}: hosts {', '.join(host.name for host in self.file.hosts)}")
        members = [self.namespace(host.name) for host in self.file.hosts]
        members += [self.namespace(container.host, container.name) for container in self.file.containers]
        kernel.directory(self.file.name).mkdir(parents=True, mode=0o700)
        (kernel.directory(self.file.name) / COPY_NAME).write_text(self._text)
        kernel.batch(f"netns add {member.name}" for member in members)
        for member in members:
            kernel.batch(["link set lo up"], member)
        for host in self.file.hosts:
            for directory in ("run", "data"):
                (kernel.directory(self.file.name, host.name) / directory).mkdir(parents=True, mode=0o700)

    def _make_links(self) -> None:
        kernel.batch(
            f"link add to-{link.b} netns {self.namespace(link.a).name} "
            f"type veth peer name to-{link.a} netns {self.namespace(link.b).name}"
            for link in self.file.links
        )
        for host in self.file.hosts:
            self._assign_addresses(host.name)
        for link in self.file.links:
            impairments = [f"{arg} {value}" for arg in ("delay", "rate", "loss") if (value := getattr(link, arg))]
            self._report_progress(f"  link {link.a} – {link.b} {' '.join(impairments)}".rstrip())
            for warning in kernel.shape(self._ends(link), link):
                self._report_progress(f"  WARNING: {warning}")

    def _assign_addresses(self, host: str) -> None:
        lines = []
        for other in self._links_of(host):
            lines += [f"addr add {self.address(host, other)}/{LINK_PREFIX} dev to-{other}", f"link set to-{other} up"]
        kernel.batch(lines, self.namespace(host))

    def _start_docker(self) -> None:
        hosts = [self.namespace(host.name) for host in self.file.hosts]
        for host in hosts:
            docker.install(host, {other: self.address(other, host.host) for other in self._links_of(host.host)})
            docker.boot(host)
        for host in hosts:
            docker.wait_until_ready(host)
            self._report_progress(f"  Docker on {host.host} is running")

    def _start_hosts(self, hosts: Sequence[Host], *, resume: bool = False) -> None:
        """Run the hosts' setup commands, launch their agents, and attach their containers."""
        for host in hosts:
            for line in host.setup:
                result = self.run(host.name, "sh", "-c", line, timeout_s=self._timeout_s)
                if result.returncode:
                    raise LabError(f"host {host.name}: setup '{line}' failed: {result.stderr.strip()}")
        starting = {host: self._start(host, resume=resume) for host in hosts if host.launch is not None}
        for host, process in starting.items():
            self._finish_launch(host, process)
        for host in starting if self.file.names else ():
            self._serve_names(host.name)
        for container in self.file.containers:
            if container.attach and self.file.host(container.host) in hosts:
                self.attach(container.host, container.name)

    # -- agents and containers ---------------------------------------------------------------------------------------

    def launch(self, host: str) -> None:
        """Start a host's agent with its configured options, and wait for it. Raises: LabError with the launch
        output."""
        spec = self.file.host(host)
        if spec.launch is None:
            raise LabError(f"host {host} has launch = false in its lab file")
        self._finish_launch(spec, self._start(spec))

    def launch_command(self, host: str) -> tuple[str, ...]:
        """Return the full `weave launch` of a host: name, nickname, options, addresses of its peers."""
        spec = self.file.host(host)
        peers = tuple(self.address(peer, host) for peer in spec.peers)
        name = peer_name(self.file.name, host)
        # Lab hosts do not use this machine's Docker daemon, unless the file enables it.
        runtime = () if self.file.docker else ("--proxy=false", "--plugin=false", "--docker-api=")
        own = (*runtime, "--name", name, "--nickname", host)
        return ("weave", "launch", *own, *(spec.launch or ()), *peers)

    def attach(self, host: str, container: str, *addresses: str) -> str:
        """Attach a container of the lab; return what `weave attach` printed (addresses). Raises: LabError."""
        spec = self._container(host, container)
        wanted = addresses or spec.addresses
        path = str(self.namespace(host, container).path)
        result = self.run(host, "weave", "attach", *wanted, path, timeout_s=self._timeout_s)
        if result.returncode:
            raise LabError(f"weave attach of {host}.{container} failed: {result.stderr.strip()}")
        if self.file.names:
            self._weave(host, "dns-add", path, "-h", f"{container}.{DOMAIN}")
        self._report_progress(f"  container {host}.{container} has {result.stdout.strip()}")
        return result.stdout.strip()

    def _serve_names(self, host: str) -> None:
        """Expose a host, and point its containers at its DNS server."""
        if self._exposes:
            self._weave(host, "expose")
        resolver = kernel.directory(self.file.name, host) / RESOLVER_NAME
        resolver.write_text(f"nameserver {DNS_SERVER}\nsearch {DOMAIN}\n")

    def _weave(self, host: str, *args: str) -> str:
        result = self.run(host, "weave", *args, timeout_s=self._timeout_s)
        if result.returncode:
            raise LabError(f"weave {args[0]} on {host} failed: {result.stderr.strip()}")
        return result.stdout.strip()

    def add_container(self, host: str, name: str) -> None:
        """Create another container namespace on a host of the running lab. Use `attach` to attach it."""
        self.file.host(host)
        self.file = replace(self.file, containers=(*self.file.containers, Container(host, name)))
        member = self.namespace(host, name)
        kernel.ip("netns", "add", member.name)
        kernel.batch(["link set lo up"], member)

    def _container(self, host: str, name: str) -> Container:
        for container in self.file.containers:
            if (container.host, container.name) == (host, name):
                return container
        names = [f"{container.host}.{container.name}" for container in self.file.containers]
        raise LabError(f"lab {self.file.name} has no container {host}.{name}; it has {', '.join(names) or 'none'}")

    def _start(self, host: Host, *, resume: bool = False) -> subprocess.Popen[str]:
        args = ("weave", "launch", "--resume") if resume else self.launch_command(host.name)
        # Output goes to a file, because a daemon that inherited a pipe would block us until it exits.
        log = kernel.directory(self.file.name, host.name) / "launch.log"
        with log.open("w") as sink:
            return subprocess.Popen(
                self.command(host.name, *args),
                stdin=subprocess.DEVNULL,
                stdout=sink,
                stderr=subprocess.STDOUT,
                text=True,
                env=self.environment(host.name),
            )

    def _finish_launch(self, host: Host, process: subprocess.Popen[str]) -> None:
        log = kernel.directory(self.file.name, host.name) / "launch.log"
        try:
            status = process.wait(self._timeout_s)
        except subprocess.TimeoutExpired as error:
            process.kill()
            raise LabError(f"weave launch on {host.name} did not return within {self._timeout_s:.0f} s") from error
        if status:
            raise LabError(f"weave launch on {host.name} failed:\n{log.read_text().strip()}")
        self._report_progress(f"  agent on {host.name} is running")

    # -- links and faults --------------------------------------------------------------------------------------------

    def cut(self, one: str, other: str) -> None:
        """Take the link between two hosts down. Raises: LabError if there is none."""
        set_link(self.file.name, one, other, up=False)

    def heal(self, one: str, other: str) -> None:
        """Bring the link between two hosts up again. Raises: LabError if there is none."""
        set_link(self.file.name, one, other, up=True)

    def set_cut(self, host: str, *, is_cut: bool) -> None:
        """Drop or restore all traffic of a host, while its interfaces stay up. Raises: LabError."""
        self._mark(host, CUT, is_set=is_cut)

    def power_off(self, host: str) -> None:
        """Kill everything on a host without a last packet, and discard its kernel state. Raises: LabError."""
        self._mark(host, OFF, is_set=True)
        kernel.power_off(self.namespace(host), (f"to-{other}" for other in self._links_of(host)))
        runtime = kernel.directory(self.file.name, host) / "run"
        shutil.rmtree(runtime)
        runtime.mkdir(mode=0o700)

    def boot(self, host: str) -> None:
        """Start a host with its saved data and options. A running host loses power first. Raises: LabError."""
        self.power_off(host)
        self._mark(host, OFF, is_set=False)
        self._assign_addresses(host)
        if self.file.docker:
            docker.boot(self.namespace(host))
        # Docker needs the agent's plugin to restart its containers, and does not respond until then.
        self._start_hosts([self.file.host(host)], resume=True)
        if self.file.docker:
            docker.wait_until_ready(self.namespace(host))

    def _mark(self, host: str, mark: str, *, is_set: bool) -> None:
        """Set or clear a mark. A link is silent while either of its hosts has one."""
        file = kernel.directory(self.file.name, self.file.host(host).name) / mark
        if is_set:
            file.touch()
        else:
            file.unlink(missing_ok=True)
        for link in self._links_of(host).values():
            is_silent = any(marks(end) for end, _ in self._ends(link))
            kernel.set_silent(self._ends(link), is_silent=is_silent)
            if not is_silent:
                kernel.shape(self._ends(link), link)

    def _links_of(self, host: str) -> dict[str, Link]:
        """Return a host's links, by the host at the other end."""
        return {link.b if link.a == host else link.a: link for link in self.file.links if host in (link.a, link.b)}

    def _ends(self, link: Link) -> tuple[tuple[Namespace, str], ...]:
        return (self.namespace(link.a), f"to-{link.b}"), (self.namespace(link.b), f"to-{link.a}")

    def address(self, host: str, towards: str) -> str:
        """Return a host's underlay address on its link to another host. Raises: LabError if there is none."""
        for index, link in enumerate(self.file.links):
            if link.joins(host, towards):
                first = UNDERLAY[index << (32 - LINK_PREFIX)]
                return str(first + (1 if host == link.a else 2))
        raise LabError(f"lab {self.file.name} has no link {host} – {towards}")

    # -- running things ----------------------------------------------------------------------------------------------

    def namespace(self, host: str, container: str | None = None) -> Namespace:
        """Return the namespace of a host, or of a container on it."""
        return Namespace(self.file.name, host, container)

    def command(self, target: str, *args: str) -> tuple[str, ...]:
        """Return the argument list that runs a command in `HOST` or `HOST.CONTAINER`."""
        host, _, container = target.partition(".")
        return command(self.namespace(host, container or None), args)

    def environment(self, target: str) -> dict[str, str]:
        """Return the environment in which `weave` talks to that host's agent."""
        return environment(self.namespace(target.partition(".")[0]))

    def run(self, target: str, *args: str, timeout_s: float | None = None) -> subprocess.CompletedProcess[str]:
        """Run a command at a host or container and wait for it; never raises for its exit status."""
        return subprocess.run(
            self.command(target, *args),
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            check=False,
            timeout=timeout_s,
            env=self.environment(target),
        )

    def start(self, target: str, *args: str) -> subprocess.Popen[str]:
        """Start a command in a host or container, with piped output. It is killed when the lab is removed."""
        return subprocess.Popen(
            self.command(target, *args),
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
            env=self.environment(target),
        )


def require_root() -> None:
    """Raise LabError unless this process runs as root."""
    if os.geteuid():
        raise LabError("a lab creates network namespaces and needs root; try: sudo weave lab …")


def _require_capabilities() -> None:
    """Raise LabError if root may not create namespaces, as in an ordinary container."""
    effective = int(Path("/proc/self/status").read_text().partition("CapEff:")[2].split()[0], 16)
    if missing := [name for name, bit in CAPABILITIES.items() if not effective >> bit & 1]:
        raise LabError(
            f"a lab creates network namespaces, and root lacks {' and '.join(missing)} here; "
            "run it on a host, or in a privileged container"
        )


def require_power(host: Namespace) -> None:
    """Raise LabError if a host is powered off."""
    if OFF in marks(host):
        raise LabError(f"host {host.host} is powered off; start it with 'weave lab boot {host.host}'")


def remove(lab: str, say: Callable[[str], None] = _print) -> bool:
    """Remove whatever remains of a lab, and return whether there was anything. Raises: LabError."""
    require_root()
    removed = kernel.remove(lab)
    say(f"lab {lab} is removed" if removed else f"no lab {lab} is running")
    return removed


def set_link(lab: str, one: str, other: str, *, up: bool) -> None:
    """Set both ends of a link up or down. Raises: LabError if the hosts are not linked."""
    require_root()
    for host, towards in ((one, other), (other, one)):
        find_host(lab, host)
        names = link_names(Namespace(lab, host))
        if towards not in names:
            raise LabError(f"lab {lab} has no link {one} – {other}; {host} is linked to {', '.join(names) or 'none'}")
    for host, towards in ((one, other), (other, one)):
        kernel.ip("link", "set", f"to-{towards}", "up" if up else "down", namespace=Namespace(lab, host))


def marks(host: Namespace) -> list[str]:
    """Return which of `CUT` and `OFF` apply to a host."""
    return [mark for mark in (CUT, OFF) if (kernel.directory(host.lab, host.host) / mark).exists()]


def link_names(host: Namespace) -> dict[str, bool]:
    """Return the hosts that this host is linked to, and whether the local end of each link is up."""
    lines = kernel.ip("-brief", "link", "show", "type", "veth", namespace=host).splitlines()
    rows = (line.split() for line in lines if line.startswith("to-"))
    # The interface flags include UP unless the link was cut.
    return {
        fields[0].partition("@")[0].removeprefix("to-"): "UP" in fields[3].strip("<>").split(",") for fields in rows
    }


def find_host(lab: str, target: str) -> Namespace:
    """Return the namespace of `HOST` or `HOST.CONTAINER` of a running lab. Raises: LabError that lists them."""
    existing = [namespace for namespace in kernel.namespaces() if namespace.lab == lab]
    for namespace in existing:
        if target == (namespace.host if namespace.container is None else f"{namespace.host}.{namespace.container}"):
            return namespace
    hosts = ", ".join(namespace.host for namespace in existing if namespace.container is None)
    raise LabError(f"lab {lab} has no host {target}; its hosts are {hosts or 'none'}")


def command(namespace: Namespace, args: tuple[str, ...]) -> tuple[str, ...]:
    """Return the argument list that runs a command in a namespace.

    This uses nsenter because `ip netns exec` creates a mount namespace per command, and an agent's pinned eBPF maps
    would disappear with it. Raises: LabError if the host is not running.
    """
    require_power(namespace)
    enter = docker.enter(namespace) if docker.is_used(namespace.lab) else ("nsenter", f"--net={namespace.path}", "--")
    resolver = kernel.directory(namespace.lab, namespace.host) / RESOLVER_NAME
    if namespace.container is None or not resolver.exists():
        return (*enter, *args)
    return (*enter, "unshare", "--mount", "sh", "-c", WITH_RESOLVER, str(resolver), *args)


def environment(namespace: Namespace) -> dict[str, str]:
    """Return an environment in which `weave` is this program and talks to the agent of this host."""
    home = kernel.directory(namespace.lab, namespace.host)
    env = {
        **os.environ,
        "PATH": f"{_program_directory()}:{os.environ.get('PATH', '/usr/sbin:/usr/bin:/sbin:/bin')}",
        "WEAVE_RUNTIME_DIR": str(home / "run"),
        "WEAVE_DATA_DIR": str(home / "data"),
        "WEAVE_LAB": namespace.lab,
    }
    return docker.environment(env) if docker.is_used(namespace.lab) else env


def peer_name(lab: str, host: str) -> str:
    """Return a stable peer name for a lab host. Without one, all hosts would derive the same name from this machine."""
    digest = bytearray(hashlib.sha256(f"{lab}/{host}".encode()).digest()[:6])
    digest[0] = digest[0] & 0xFC | 0x02  # unicast, locally administered
    return ":".join(f"{byte:02x}" for byte in digest)


def _program_directory() -> Path:
    bin_directory = Path(sys.executable).parent
    if (bin_directory / "weave").exists():
        return bin_directory
    executable = shutil.which("weave")
    return Path(executable).parent if executable else bin_directory
