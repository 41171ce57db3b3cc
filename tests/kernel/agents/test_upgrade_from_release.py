"""Hosts with an earlier release are upgraded one by one, and lose no packet, connection, DNS record or recording."""

from __future__ import annotations

import json
import os
import socket
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest
from dnslib import DNSRecord

from adapters.tools.lab import kernel as lab_kernel
from adapters.tools.lab.hosts import Lab, peer_name
from core.attach.interface_settings import ROUTES_MAX
from core.defaults import DNS_SERVER
from core.events import AttachRequested, OpsDone
from core.formats.recording import Recording
from core.kernel.ifnames_and_macs import host_ifname
from core.version import VERSION
from datapath.bpf import syscall, tc_filters
from datapath.netns import run_in
from datapath.sleeve.aead import AEGIS, CHACHA
from tests.kernel.bpf.clashing_connections import PORTS, SERVER_PORT, WAYS, Pair
from tests.kernel.packets_each_ms import Pings
from tests.support.labs import lab_file, quiet_lab
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.releases import (
    ROOT,
    VERSION_0_6_0,
    VERSION_0_7_0,
    VERSION_0_8_0,
    VERSION_0_9_0,
    VERSION_0_10_0,
    VERSION_0_11_0,
    VERSION_0_12_0,
    VERSION_0_13_0,
    VERSION_0_14_0,
    VERSION_0_15_0,
    VERSION_0_16_0,
    released_weave,
)
from tests.support.timeouts import SLOW_TIMEOUT_S
from tests.support.waiting import eventually

pytestmark = NEEDS_PRIVILEGES
NAME = f"wnur{os.getpid()}"
PASSWORDS = {"fastdp": "", "sleeve": "correct horse battery"}
CPU_FLAGS = {"A": "aes avx", "B": "aes"}
"""Up to 0.9.0, the sleeve between these CPUs used AEGIS."""
MEMORY_KIB = {"A": 986_000, "B": 2_010_000}
"""Up to 0.11.0, these hosts had a map of flows with `FLOWS_MAX` entries. Now they create smaller ones."""
FLOWS_MAX = 131_072
PRINT_METRICS = "import urllib.request as r; print(r.urlopen('http://127.0.0.1:6784/metrics').read().decode())"
LOW_PORT, HIGH_PORT = 80, 65_000
"""Server ports below and above the clients' ports. A host that has lost a flow takes the lower port for the server."""
OLDER_RELEASES = (
    VERSION_0_6_0,
    VERSION_0_7_0,
    VERSION_0_8_0,
    VERSION_0_9_0,
    VERSION_0_10_0,
    VERSION_0_11_0,
    VERSION_0_12_0,
    VERSION_0_13_0,
    VERSION_0_14_0,
    VERSION_0_15_0,
)
OLDER = pytest.mark.nightly("a release before the previous one")


@pytest.fixture(
    scope="module", params=[*(pytest.param(commit, marks=OLDER) for commit in OLDER_RELEASES), VERSION_0_16_0]
)
def old_weave(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> str:
    return released_weave(request.param, tmp_path_factory.mktemp("release"))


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


def flow_capacity(lab: Lab, host: str) -> int:
    """Return the capacity of the map of flows that a host's attached programs use."""
    path = str(lab.namespace(host).path)
    maps = run_in(path, lambda: tc_filters.attached_maps(socket.if_nametoindex("vxlan-6784")))
    try:
        return syscall.map_shape(maps["flows"])[3]
    finally:
        for fd in maps.values():
            os.close(fd)


def look_up_until(stop: threading.Event, namespace: Path) -> list[list[str]]:
    """Return the addresses in each response for `b`. No query is repeated, so a lost one raises TimeoutError."""
    responses = []
    with run_in(str(namespace), lambda: socket.socket(socket.AF_INET, socket.SOCK_DGRAM)) as client:
        client.settimeout(SLOW_TIMEOUT_S)
        while not stop.wait(0.01):
            client.sendto(DNSRecord.question("b.weave.local").pack(), (DNS_SERVER, 53))
            responses.append([str(record.rdata) for record in DNSRecord.parse(client.recv(512)).rr])
    return responses


def received_cipher(lab: Lab, host: str) -> int:
    """Return the cipher in the header of the next sleeve datagram that a host receives."""
    path = str(lab.namespace(host).path)
    with run_in(path, lambda: socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_UDP)) as capture:
        capture.settimeout(SLOW_TIMEOUT_S)
        while int.from_bytes((packet := capture.recv(64))[22:24]) != 6783:
            pass
    return packet[28] >> 3 & 7


@pytest.mark.nightly("a release before the previous one")
@pytest.mark.parametrize("transport", PASSWORDS)
@pytest.mark.parametrize("old_weave", [VERSION_0_9_0], indirect=True)
def test_pings_lookups_and_a_policy_survive_an_upgrade_and_its_change_of_cipher(
    lab: Lab, old_weave: str, tmp_path: Path, transport: str
) -> None:
    address = start_network(lab, old_weave, transport, tmp_path)
    stranger = run(lab, "A", old_weave, "attach", str(lab.namespace("A", "denied").path))
    run(lab, "A", old_weave, "expose")
    eventually(lambda: lab.run("A.denied", "ping", "-c1", "-W1", address).returncode == 0)
    deny_connections_from(lab, old_weave, stranger, tmp_path)
    eventually(lambda: lab.run("A.denied", "ping", "-c1", "-W1", address).returncode == 1)

    allowed, denied = (Pings(str(lab.namespace("A", name).path), address) for name in ("a", "denied"))
    with ThreadPoolExecutor() as pool, ExitStack() as stack:
        stack.callback((stop := threading.Event()).set)
        lookups = pool.submit(look_up_until, stop, lab.namespace("A", "a").path)
        for pings in (allowed, denied):
            pings.begin()
            stack.callback(pings.end)
        assert transport != "sleeve" or received_cipher(lab, "A") == received_cipher(lab, "B") == AEGIS
        for host in "BA":
            upgrade(lab, host, transport, tmp_path)
            if transport == "sleeve":
                eventually(lambda: received_cipher(lab, "A") == received_cipher(lab, "B") == CHACHA)
    assert min(allowed.sent, denied.sent, len(lookups.result())) > 50
    assert (allowed.lost, denied.lost) == (0, denied.sent)
    assert [response for response in lookups.result() if response != [address]] == []


@pytest.mark.parametrize("transport", PASSWORDS)
def test_a_rolling_upgrade_loses_nothing(lab: Lab, old_weave: str, tmp_path: Path, transport: str) -> None:
    address = start_network(lab, old_weave, transport, tmp_path)
    recording = Recording((tmp_path / "recording").read_bytes())
    assert {AttachRequested, OpsDone} <= {type(entry.told.event) for entry in recording.entries()}

    run(lab, "A", "nft", "add", "table", "inet", "weave-notrack")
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
    eventually(lambda: "weave-notrack" not in run(lab, "A", "nft", "list", "tables"))
    for host in "AB":
        expected = ["adapters.agent", "adapters.dns_server", "datapath.sleeve"]
        eventually(lambda host=host, expected=expected: helper_modules(host) == expected, "no old process remains")


@pytest.mark.nightly("a release before the previous one")
@pytest.mark.parametrize("old_weave", [VERSION_0_11_0], indirect=True)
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
        assert [flow_capacity(lab, host) for host in "AB"] == [FLOWS_MAX, FLOWS_MAX]
        downgrade(lab, "A", old_weave, tmp_path)
        assert_is_open(*connection)
    assert allowed.sent > 100
    assert allowed.lost == 0


@pytest.mark.nightly("a release before the previous one")
@pytest.mark.parametrize("old_weave", [VERSION_0_11_0], indirect=True)
def test_a_small_map_of_flows_is_kept_until_a_downgrade_which_ordinary_connections_survive(
    lab: Lab, old_weave: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    address = start_network(lab, "weave", "fastdp", tmp_path)
    assert flow_capacity(lab, "A") < flow_capacity(lab, "B") < FLOWS_MAX
    client_address = allow_only_replies_from_b(lab, "weave", address, tmp_path)
    with open_connection(lab, address, HIGH_PORT) as connection:
        monkeypatch.setitem(MEMORY_KIB, "A", 8_000_000)
        upgrade(lab, "A", "fastdp", tmp_path)
        assert_is_open(*connection)
    with open_connection(lab, address, LOW_PORT) as connection:
        downgrade(lab, "A", old_weave, tmp_path)
        assert flow_capacity(lab, "A") == FLOWS_MAX
        assert_is_open(*connection)
    assert lab.run("B.b", "ping", "-c1", "-W1", client_address).returncode == 1


def overflow_flows_of_a(lab: Lab, address: str) -> None:
    """Send three times as many UDP flows from `a` as its host tracks. Each has two datagrams, as a lookup has."""
    ports = range(1, flow_capacity(lab, "A") + 1)
    for _ in range(3):
        with run_in(str(lab.namespace("A", "a").path), lambda: socket.socket(type=socket.SOCK_DGRAM)) as client:
            for port in sorted((*ports, *ports)):
                client.sendto(b"?", (address, port))


def host_a_pings_without_flooding(lab: Lab, address: str) -> bool:
    """Return whether large pings get replies, and none was flooded."""
    # The VNI of a flooded frame has a source but no target; that of a probe has neither.
    flooded = "udp dport 6784 @th,96,12 == 0 @th,108,12 != 0 ip length > 1000"
    chain = f"type filter hook input priority -300; {flooded} counter;"
    run(lab, "B", "nft", f"table ip floods {{ chain in {{ {chain} }}; }}")
    has_replied = lab.run("A", "ping", "-c3", "-i0.1", "-W1", "-s1100", address).returncode == 0
    counters = run(lab, "B", "nft", "list", "table", "ip", "floods")
    run(lab, "B", "nft", "delete", "table", "ip", "floods")
    return has_replied and "packets 0 " in counters


def bridge_programs(lab: Lab) -> str:
    return run(lab, "A", "tc", "filter", "show", "dev", "weave", "egress")


@pytest.mark.nightly("a release before the previous one")
@pytest.mark.parametrize("old_weave", [VERSION_0_12_0], indirect=True)
def test_idle_connection_is_protected_by_an_upgrade_and_survives_going_back(
    lab: Lab, old_weave: str, tmp_path: Path
) -> None:
    address = start_network(lab, old_weave, "fastdp", tmp_path)
    allow_only_replies_from_b(lab, old_weave, address, tmp_path)
    with open_connection(lab, address, HIGH_PORT) as connection:
        upgrade(lab, "A", "fastdp", tmp_path)
        eventually(lambda: "from_host" in bridge_programs(lab), "the new programs")
        overflow_flows_of_a(lab, address)
        assert_is_open(*connection)
        downgrade(lab, "A", old_weave, tmp_path)
        assert_is_open(*connection)


@pytest.mark.nightly("a release before the previous one")
@pytest.mark.parametrize("old_weave", [VERSION_0_12_0], indirect=True)
def test_programs_that_a_downgrade_leaves_on_the_bridge_do_no_harm(lab: Lab, old_weave: str, tmp_path: Path) -> None:
    address = start_network(lab, "weave", "fastdp", tmp_path)
    run(lab, "A", "weave", "expose")
    downgrade(lab, "A", old_weave, tmp_path)
    assert "from_host" in bridge_programs(lab)
    eventually(lambda: host_a_pings_without_flooding(lab, address), "unicast from the host")
    # The old agent then creates new maps, while the programs on the bridge still hold those of the deleted device.
    run(lab, "A", old_weave, "stop")
    run(lab, "A", "ip", "link", "del", "vxlan-6784")
    run(lab, "A", old_weave, "launch", "--docker-api=", "--resolv-conf=/dev/null", "--resume")
    eventually(lambda: host_a_pings_without_flooding(lab, address), "unicast from the host")
    run(lab, "A", old_weave, "reset", "--force")
    assert lab.run("A", "ip", "link", "show", "weave").returncode == 1


def add_pod_with_routes(lab: Lab, count: int, directory: Path) -> None:
    """Attach the container `denied` by CNI."""
    routes = [{"dst": f"172.20.{100 + number}.0/24"} for number in range(count)]
    config = {"cniVersion": "1.0.0", "name": "weave", "type": "weave-net", "ipam": {"routes": routes}}
    (directory / "cni.json").write_text(json.dumps(config))
    netns = lab.namespace("A", "denied").path
    variables = ("CNI_COMMAND=ADD", "CNI_CONTAINERID=pod", f"CNI_NETNS={netns}", "CNI_IFNAME=net1")
    plugin = ROOT / f"adapters/agent/runtimes/cni/binary/weave-net-{os.uname().machine}"
    run(lab, "A", "env", *variables, "sh", "-c", '"$0" <"$1"', str(plugin), str(directory / "cni.json"))


@pytest.mark.parametrize("old_weave", [VERSION_0_13_0], indirect=True)
def test_upgrade_lets_the_hosts_programs_list_a_pod_with_many_routes(lab: Lab, old_weave: str, tmp_path: Path) -> None:
    def is_listed() -> bool:
        links = run_in(str(lab.namespace("A").path), socket.if_nameindex)
        return host_ifname("pod", "net1") in dict(links).values()

    def routes() -> str:
        return run(lab, "A.denied", "ip", "route")

    start_network(lab, old_weave, "fastdp", tmp_path)
    add_pod_with_routes(lab, ROUTES_MAX, tmp_path)
    run(lab, "A.denied", "ip", "link", "set", "net1", "address", "02:00:00:00:09:09")
    before = routes()
    assert not is_listed()
    upgrade(lab, "A", "fastdp", tmp_path)
    eventually(is_listed, "the repair")
    downgrade(lab, "A", old_weave, tmp_path)
    eventually(lambda: not is_listed(), "the records of the old version")
    upgrade(lab, "A", "fastdp", tmp_path)
    eventually(is_listed, "the second repair")
    assert routes() == before
    assert "02:00:00:00:09:09" in run(lab, "A.denied", "ip", "link", "show", "net1")


@pytest.mark.parametrize("old_weave", [VERSION_0_13_0], indirect=True)
def test_connections_from_before_an_upgrade_keep_their_ports_in_a_clash(
    lab: Lab, old_weave: str, tmp_path: Path
) -> None:
    address = start_network(lab, old_weave, "fastdp", tmp_path)
    gateway = run(lab, "A", old_weave, "expose")
    chain = f"type nat hook prerouting priority dstnat; ip daddr {gateway} tcp dport {SERVER_PORT} dnat to {address};"
    run(lab, "A", "nft", f"table ip proxy {{ chain services {{ {chain} }}; }}")
    with ExitStack() as stack:
        pair = Pair(stack, lab.namespace("A", "a"), lab.namespace("B", "b"), address, gateway)
        orders = {next(PORTS): ways for ways in (WAYS, WAYS[::-1])}
        earlier = [pair.connect(ways[0], port) for port, ways in orders.items()]
        upgrade(lab, "A", "fastdp", tmp_path)
        eventually(lambda: "datagrams" in maps_of_container_a(lab), "the new programs")
        later = [pair.connect(ways[1], port) for port, ways in orders.items()]
        for connection in (*earlier, *later):
            assert_is_open(*connection)
        assert "weave_moved_ports_total 2" in run(lab, "A", sys.executable, "-c", PRINT_METRICS)
        downgrade(lab, "A", old_weave, tmp_path)
        for connection in earlier:
            assert_is_open(*connection)


def maps_of_container_a(lab: Lab) -> list[str]:
    """Return the names of the maps that the programs on the interface of `a` use."""
    (link,) = json.loads(run(lab, "A.a", "ip", "-j", "link", "show", "ethwe"))
    maps = run_in(str(lab.namespace("A").path), lambda: tc_filters.attached_maps(link["link_index"]))
    for fd in maps.values():
        os.close(fd)
    return list(maps)
