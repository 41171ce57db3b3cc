"""Sets up other projects' overlay networks for comparison in `make bench`, each between two hosts.

fastd, Nebula and wireguard-go encrypt in userspace, like weavenet's userspace datapath (the sleeve). Nebula and
wireguard-go carry only IP, so they are measured from host to host, without a bridge or containers, which favours them.
Docker's overlay driver uses kernel VXLAN between the two daemons of a swarm.

The programs are taken from `PATH`, and their versions are printed. A missing program is reported and skipped.
"""

import io
import os
import shutil
import subprocess
import tarfile
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from pathlib import Path

from bench.networks import MTU, Network, between, pair, sh

UNDER = "198.19.1"
"""The prefix of the hosts' underlay addresses."""
OVER = "10.97.0"
"""The prefix of the overlay addresses in the layer 3 networks."""
READY_S = 60.0
FASTD = """
mode tap; interface "fd0"; mtu {mtu}; method "salsa2012+umac"; log level warn;
bind {mine}:10000; secret "{secret}";
peer "other" {{ key "{key}"; remote {other}:10000; }}
on up "ip link set fd0 master br0 up";
"""
NEBULA = """
pki: {{ca: {directory}/ca.crt, cert: {directory}/{name}.crt, key: {directory}/{name}.key}}
static_host_map: {{"{over}": ["{other}:4242"]}}
lighthouse: {{am_lighthouse: false}}
listen: {{host: {mine}, port: 4242}}
tun: {{dev: neb0, mtu: {mtu}}}
logging: {{level: error}}
firewall: {{outbound: [{{port: any, proto: any, host: any}}], inbound: [{{port: any, proto: any, host: any}}]}}
"""
IMAGE = "weavenet-bench/peer:1"
PRIVATE_DIRECTORIES = ("/run", "/var/lib", "/etc/docker")
"""The directories on which each Docker host mounts a private tmpfs."""

Start = Callable[..., subprocess.Popen[bytes]]


@contextmanager
def peers(only: str = "") -> Iterator[tuple[Network, ...]]:
    """Create all networks whose programs are installed, or `only` one. `remove_hosts` removes their hosts."""
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(ignore_cleanup_errors=True)))

        def start(host: str, *args: str, **options: object) -> subprocess.Popen[bytes]:
            """Start a program on a host. It is terminated when the block exits."""
            log = stack.enter_context((directory / f"{host}.log").open("ab"))
            command = ("nsenter", f"--net=/run/netns/{host}", *args)
            program = subprocess.Popen(command, stdout=log, stderr=log, **options)  # type: ignore[call-overload]
            stack.callback(program.wait, READY_S)
            stack.callback(program.terminate)
            return program  # type: ignore[no-any-return]

        networks = []
        for needed, make in (
            (("fastd",), _fastd),
            (("nebula", "nebula-cert"), _nebula),
            (("wireguard-go", "wg"), _wireguard),
            (("dockerd", "docker", "busybox"), _docker),
        ):
            if only not in ("", needed[0]):
                continue
            missing = [program for program in needed if not shutil.which(program)]
            if missing:
                print(f"  skipping {needed[0]}: {', '.join(missing)} is not installed", flush=True)
                continue
            print(f"  {needed[0]}: {sh(needed[0], '--version').splitlines()[0]}", flush=True)
            networks.append(make(directory, start))
        yield tuple(networks)


def underlay_hosts(kind: str) -> tuple[str, str]:
    """Create two linked hosts with underlay addresses."""
    hosts = pair(kind)
    for index, host in enumerate(hosts, 1):
        sh("ip", "-n", host, "addr", "add", f"{UNDER}.{index}/24", "dev", "up0")
        sh("ip", "-n", host, "link", "set", "lo", "up")
    return hosts


def _fastd(directory: Path, start: Start) -> Network:
    hosts = underlay_hosts("f")
    # "Secret: …" and "Public: …"
    secrets, keys = zip(*(sh("fastd", "--generate-key").split()[1::2] for _ in hosts), strict=True)
    pids = []
    for index, host in enumerate(hosts):
        mine, other = _addresses(UNDER, index)
        config = directory / f"fastd{index}"
        config.write_text(FASTD.format(mtu=MTU, mine=mine, other=other, secret=secrets[index], key=keys[1 - index]))
        pids.append(start(host, "fastd", "--config", str(config)).pid)
    return wait_until_connected(replace(between("fastd", "f", hosts), workers=tuple(pids)))


def _nebula(directory: Path, start: Start) -> Network:
    hosts = underlay_hosts("b")
    authority = ("-ca-crt", f"{directory}/ca.crt", "-ca-key", f"{directory}/ca.key")
    sh("nebula-cert", "ca", "-name", "bench", "-out-crt", f"{directory}/ca.crt", "-out-key", f"{directory}/ca.key")
    pids = []
    for index, host in enumerate(hosts):
        (mine, other), (inner, over) = _addresses(UNDER, index), _addresses(OVER, index)
        files = ("-out-crt", f"{directory}/{host}.crt", "-out-key", f"{directory}/{host}.key")
        sh("nebula-cert", "sign", *authority, "-name", host, "-ip", f"{inner}/24", *files)
        config = directory / f"nebula{index}.yml"
        config.write_text(NEBULA.format(directory=directory, name=host, mine=mine, other=other, over=over, mtu=MTU))
        pids.append(start(host, "nebula", "-config", str(config)).pid)
    return wait_until_connected(between_hosts("nebula", hosts, pids))


def _wireguard(directory: Path, start: Start) -> Network:
    hosts = underlay_hosts("w")
    # All wireguard-go devices on a machine share one socket directory, so their names must be unique.
    devices = {host: f"wg{os.getpid()}-{index}" for index, host in enumerate(hosts)}
    pids = [start(host, "wireguard-go", "--foreground", device).pid for host, device in devices.items()]
    wait_for(lambda: all(Path(f"/run/wireguard/{name}.sock").exists() for name in devices.values()), "wireguard-go")
    configure_wireguard(directory, devices)
    return wait_until_connected(between_hosts("wireguard-go", hosts, pids))


def configure_wireguard(directory: Path, devices: dict[str, str]) -> None:
    """Give the WireGuard devices of two hosts their keys, peers and addresses. `devices` maps hosts to devices."""
    secrets = [sh("wg", "genkey") for _ in devices]
    keys = [subprocess.check_output(("wg", "pubkey"), input=secret, text=True).strip() for secret in secrets]
    for index, (host, device) in enumerate(devices.items()):
        (_, other), (inner, over) = _addresses(UNDER, index), _addresses(OVER, index)
        key_file = directory / f"{host}.wg"
        key_file.write_text(secrets[index])
        own = ("private-key", str(key_file), "listen-port", "51820")
        peer = ("peer", keys[1 - index], "endpoint", f"{other}:51820", "allowed-ips", f"{over}/32")
        sh("nsenter", f"--net=/run/netns/{host}", "wg", "set", device, *own, *peer)
        sh("ip", "-n", host, "addr", "add", f"{inner}/24", "dev", device)
        sh("ip", "-n", host, "link", "set", device, "mtu", str(MTU), "up")


def _docker(directory: Path, start: Start) -> Network:
    """Create a swarm of two daemons, with an attachable overlay network and a container on each."""
    hosts = underlay_hosts("d")
    for index, host in enumerate(hosts):
        mounts = " && ".join(f"mkdir -p {path} && mount -t tmpfs none {path}" for path in PRIVATE_DIRECTORIES)
        script = f"mount --make-rprivate / && {mounts} && exec dockerd -H unix://{directory}/{host}.sock"
        start(host, "unshare", "--mount", "--uts", "sh", "-c", f"hostname host{index} && {script}")
    for host in hosts:
        wait_for(lambda host=host: not _docker_on(directory, host, "version").returncode, "dockerd")
        _docker_output(directory, host, "import", "-", IMAGE, data=busybox_image())
    one, other = hosts
    _docker_output(directory, one, "swarm", "init", "--advertise-addr", f"{UNDER}.1")
    _docker_output(
        directory,
        other,
        "swarm",
        "join",
        "--token",
        _docker_output(directory, one, "swarm", "join-token", "-q", "worker"),
        f"{UNDER}.1",
    )
    option = f"com.docker.network.driver.mtu={MTU}"
    _docker_output(directory, one, "network", "create", "--driver", "overlay", "--attachable", "--opt", option, "bench")
    run = ("run", "-d", "--rm", "--network", "bench", "--name")
    paths, address = [], ""
    for host in hosts:
        _docker_output(directory, host, *run, host, IMAGE, "/busybox", "sleep", "100000")
        pid, address = _docker_output(
            directory, host, "inspect", "-f", "{{.State.Pid}} {{.NetworkSettings.Networks.bench.IPAddress}}", host
        ).split()
        paths.append(f"/proc/{pid}/ns/net")
    return wait_until_connected(Network("docker overlay", *paths, address, tuple((host, "up0") for host in hosts)))


def _docker_on(directory: Path, host: str, *args: str, data: bytes = b"") -> subprocess.CompletedProcess[bytes]:
    return subprocess.run(("docker", "-H", f"unix://{directory}/{host}.sock", *args), input=data, capture_output=True)


def _docker_output(directory: Path, host: str, *args: str, data: bytes = b"") -> str:
    done = _docker_on(directory, host, *args, data=data)
    if done.returncode:
        raise RuntimeError(f"docker {' '.join(args)}: {done.stderr.decode().strip()}")
    return done.stdout.decode().strip()


def busybox_image() -> bytes:
    """Return an image with only `/busybox`, for `docker import`."""
    with io.BytesIO() as file:
        with tarfile.open(fileobj=file, mode="w") as tar:
            tar.add(str(shutil.which("busybox")), "busybox")
        return file.getvalue()


def _addresses(network: str, index: int) -> tuple[str, str]:
    """Return the addresses of a host and of its peer."""
    return f"{network}.{index + 1}", f"{network}.{2 - index}"


def between_hosts(name: str, hosts: tuple[str, str], pids: list[int]) -> Network:
    """Return a network that is measured between the hosts themselves."""
    cables = tuple((host, "up0") for host in hosts)
    return Network(name, *(f"/run/netns/{host}" for host in hosts), f"{OVER}.2", cables, tuple(pids))


def wait_until_connected(network: Network) -> Network:
    """Wait until a ping succeeds, and return the network. Raises: RuntimeError on timeout."""
    command = ("nsenter", f"--net={network.source}", "ping", "-c1", "-W1", "-q", network.address)
    wait_for(lambda: not subprocess.run(command, capture_output=True).returncode, network.name)
    return network


def wait_for(is_so: Callable[[], bool], what: str) -> None:
    """Poll a condition. Raises: RuntimeError on timeout."""
    until = time.monotonic() + READY_S
    while not is_so():
        if time.monotonic() > until:
            raise RuntimeError(f"{what} is not ready after {READY_S:.0f} s")
        time.sleep(0.2)
