"""Hosts with an earlier release are upgraded one by one, and lose no packet, connection, DNS record or recording."""

import json
import os
import socket
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from adapters.tools.lab import kernel as lab_kernel
from adapters.tools.lab.hosts import Lab, peer_name
from core.events import AttachRequested, OpsDone
from core.formats.recording import Recording
from core.version import VERSION
from datapath.netns import run_in
from tests.kernel.agents.spoofed_frames import BROADCAST_MAC, EXPERIMENTAL, ethernet, send_and_capture
from tests.kernel.packets_each_ms import Pings
from tests.support.labs import lab_file, quiet_lab
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.releases import PREVIOUS, released_weave
from tests.support.timeouts import SLOW_TIMEOUT_S
from tests.support.waiting import eventually, eventually_equal

pytestmark = NEEDS_PRIVILEGES
NAME = f"wnur{os.getpid()}"
PASSWORDS = {"fastdp": "", "sleeve": "correct horse battery"}
CPU_FLAGS = {"A": "aes avx", "B": "aes"}
MEMORY_KIB = {"A": 986_000, "B": 2_010_000}
LOW_PORT, HIGH_PORT = 80, 65_000
"""Server ports below and above the clients' ports. A host that has lost a flow takes the lower port for the server."""


@pytest.fixture(scope="module")
def old_weave(tmp_path_factory: pytest.TempPathFactory) -> str:
    return released_weave(PREVIOUS, tmp_path_factory.mktemp("release"))


@pytest.fixture
def lab() -> Iterator[Lab]:
    with quiet_lab(lab_file(NAME, "AB", launch=None, containers=("A.a", "A.denied", "B.b"))) as lab:
        yield lab


def run(lab: Lab, location: str, *args: str) -> str:
    result = lab.run(location, *args, timeout_s=SLOW_TIMEOUT_S)
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout.strip()


def wait_for_transport(lab: Lab, transport: str) -> None:
    for host in "AB":
        eventually(lambda host=host: f" {transport} " in run(lab, host, "weave", "status", "connections"))


def helper_modules(host: str) -> list[str]:
    """Return the module of each process that belongs to a host."""
    variable = f"WEAVE_RUNTIME_DIR={lab_kernel.directory(NAME, host) / 'run'}".encode()
    modules = []
    for process in Path("/proc").glob("[0-9]*"):
        try:
            argv, environment = ((process / name).read_bytes().split(b"\0") for name in ("cmdline", "environ"))
        except OSError:
            continue
        if variable in environment and b"-m" in argv:
            modules.append(argv[argv.index(b"-m") + 1].decode())
    return sorted(modules)


def prefix(host: str, transport: str, directory: Path) -> tuple[str, ...]:
    """Return the prefix for a command that starts an agent: the host's CPU flags and memory, and the password."""
    cpu_info = directory / f"cpuinfo-{host}"
    cpu_info.write_text(f"flags: {CPU_FLAGS[host]}\n")
    memory_info = directory / f"meminfo-{host}"
    memory_info.write_text(f"MemTotal: {MEMORY_KIB[host]} kB\n")
    script = 'mount --bind "$0" /proc/cpuinfo && mount --bind "$1" /proc/meminfo && shift && exec "$@"'
    env = ("env", f"WEAVE_PASSWORD={PASSWORDS[transport]}") if PASSWORDS[transport] else ()
    return ("unshare", "--mount", "sh", "-c", script, str(cpu_info), str(memory_info), *env)


def start_network(lab: Lab, old_weave: str, transport: str, directory: Path) -> str:
    """Launch the release on both hosts, and return the address of the container `b`."""
    options = ("--docker-api=", "--resolv-conf=/dev/null", *(("--no-fastdp",) if transport == "sleeve" else ()))
    for host, own in (("A", f"--record={directory / 'recording'}"), ("B", lab.address("A", "B"))):
        launch = (old_weave, "launch", *options, "--name", peer_name(NAME, host), own)
        run(lab, host, *prefix(host, transport, directory), *launch)
    run(lab, "A", old_weave, "attach", str(lab.namespace("A", "a").path))
    address = run(lab, "B", old_weave, "attach", str(lab.namespace("B", "b").path))
    run(lab, "B", old_weave, "dns-add", str(lab.namespace("B", "b").path), "-h", "b.weave.local")
    wait_for_transport(lab, transport)
    eventually(lambda: lab.run("A.a", "ping", "-c1", "-W1", address).returncode == 0)
    return address


def upgrade(lab: Lab, host: str, transport: str, directory: Path) -> None:
    assert f" -> {VERSION}" in run(lab, host, *prefix(host, transport, directory), "weave", "upgrade", "--force")
    wait_for_transport(lab, transport)


def downgrade(lab: Lab, host: str, old_weave: str, directory: Path) -> None:
    assert f"{VERSION} -> " in run(lab, host, *prefix(host, "fastdp", directory), old_weave, "upgrade", "--force")
    wait_for_transport(lab, "fastdp")


def deny_connections_from(lab: Lab, weave: str, address: str, directory: Path) -> None:
    head = {"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": "all-but-one"}}
    rule = {"from": [{"ipBlock": {"cidr": "0.0.0.0/0", "except": [f"{address}/32"]}}]}
    (directory / "policy").write_text(json.dumps({**head, "spec": {"podSelector": {}, "ingress": [rule]}}))
    run(lab, "B", weave, "policy", "apply", str(directory / "policy"))


def allow_only_replies_from_b(lab: Lab, weave: str, address: str, directory: Path) -> str:
    """Apply a policy that lets `a` connect to `b` at this address, but not the reverse. Return the address of `a`."""
    client = json.loads(run(lab, "A.a", "ip", "-j", "route", "get", address))[0]["prefsrc"]
    deny_connections_from(lab, weave, address, directory)
    eventually(lambda: lab.run("B.b", "ping", "-c1", "-W1", client).returncode == 1)
    return str(client)


@contextmanager
def open_connection(lab: Lab, address: str, port: int) -> Iterator[tuple[socket.socket, socket.socket]]:
    """Connect from `a` to `b`, and yield the client's and the server's socket."""
    client_path, server_path = str(lab.namespace("A", "a").path), str(lab.namespace("B", "b").path)
    with (
        run_in(server_path, lambda: socket.create_server((address, port))) as listener,
        run_in(client_path, lambda: socket.create_connection((address, port), SLOW_TIMEOUT_S)) as client,
        listener.accept()[0] as server,
    ):
        server.settimeout(SLOW_TIMEOUT_S)
        yield client, server


def assert_is_open(client: socket.socket, server: socket.socket) -> None:
    for sender, receiver in ((server, client), (client, server)):
        sender.sendall(b"x")
        assert receiver.recv(1) == b"x"


@pytest.mark.parametrize("transport", PASSWORDS)
def test_a_rolling_upgrade_loses_nothing(lab: Lab, old_weave: str, tmp_path: Path, transport: str) -> None:
    address = start_network(lab, old_weave, transport, tmp_path)
    recording = Recording((tmp_path / "recording").read_bytes())
    assert {AttachRequested, OpsDone} <= {type(entry.told.event) for entry in recording.entries()}

    pings = Pings(str(lab.namespace("A", "a").path), address)
    pings.begin()
    try:
        for host in "BA":
            upgrade(lab, host, transport, tmp_path)
            assert run(lab, "A", "weave", "dns-lookup", "b") == address
    finally:
        pings.end()
    assert pings.sent > 100
    assert pings.lost == 0
    for host in "AB":
        expected = ["adapters.agent", "adapters.dns_server", "datapath.sleeve"]
        eventually(lambda host=host, expected=expected: helper_modules(host) == expected, "no old process remains")


@pytest.mark.nightly("a further kind of traffic during an upgrade")
def test_non_ip_frames_keep_reaching_their_own_subnet_through_an_upgrade_and_back(
    lab: Lab, old_weave: str, tmp_path: Path
) -> None:
    start_network(lab, old_weave, "fastdp", tmp_path)
    sender, stranger, member = (str(lab.namespace(*name.split(".")).path) for name in ("A.denied", "A.a", "B.b"))
    mac = "02:00:00:00:00:01"
    run(lab, "A", old_weave, "attach", "10.2.1.1/24", "--mac", mac, sender)
    run(lab, "B", old_weave, "attach", "10.2.1.2/24", member)

    def receivers() -> set[str]:
        frame = ethernet(mac, BROADCAST_MAC, EXPERIMENTAL, b"")
        return set(send_and_capture(sender, [frame], (stranger, member))[0])

    for host in "AB":
        upgrade(lab, host, "fastdp", tmp_path)
        eventually_equal(receivers, {member})
    for host in "BA":
        downgrade(lab, host, old_weave, tmp_path)
        eventually_equal(receivers, {member})


def test_small_hosts_with_a_policy_keep_their_connections_through_an_upgrade_and_back(
    lab: Lab, old_weave: str, tmp_path: Path
) -> None:
    address = start_network(lab, old_weave, "fastdp", tmp_path)
    client_address = allow_only_replies_from_b(lab, old_weave, address, tmp_path)
    allowed = Pings(str(lab.namespace("A", "a").path), address)
    with open_connection(lab, address, HIGH_PORT) as connection, ExitStack() as stack:
        allowed.begin()
        stack.callback(allowed.end)
        for host in "BA":
            upgrade(lab, host, "fastdp", tmp_path)
            assert_is_open(*connection)
        assert lab.run("B.b", "ping", "-c1", "-W1", client_address).returncode == 1
        downgrade(lab, "A", old_weave, tmp_path)
        assert_is_open(*connection)
    assert allowed.sent > 100
    assert allowed.lost == 0
