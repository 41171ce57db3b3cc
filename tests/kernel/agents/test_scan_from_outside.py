"""Scans a host of each kind from its provider's segment, in both families, and finds only what the operator has opened.

The scanner has a route through the host to all private ranges. It tries every port on which anything listens, at every
address of the host, of its container, and of a machine on its private LAN.
"""

import json
import re
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from adapters.shared.agent_process import MANAGED_PLUGIN
from tests.kernel.agents.internet import LAN, PROVIDER, PROVIDER6, Internet, internet
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.waiting import eventually

pytestmark = NEEDS_PRIVILEGES
HOST, HOST6 = f"{PROVIDER}1", f"{PROVIDER6}1"
BEHIND, BEHIND6 = "172.20.0.2", "fd00:20::2"
RANGES = "--ipalloc-range=10.32.0.0/12,fd00:10:32::/64"
WEB, EXPORTED = 8080, 8443
SCANNER = """
import concurrent.futures, itertools, socket, sys
QUERY = bytes.fromhex("0001 0100 0001 0000 0000 0000") + b"\\1c\\5weave\\5local\\0\\0\\1\\0\\1"
def probe(kind, address, port):
    try:
        with socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, kind) as client:
            client.settimeout(2)
            client.connect((address, int(port)))
            if kind == socket.SOCK_DGRAM:
                client.send(QUERY)
                client.recv(512)
                return f"udp {address} {port}"
            client.send(b"GET /metrics HTTP/1.0\\r\\n\\r\\n")
            return "" if b" 403 " in client.recv(64) else f"tcp {address} {port}"
    except OSError:
        return ""
probes = itertools.product((socket.SOCK_STREAM, socket.SOCK_DGRAM), sys.argv[1].split(), sys.argv[2].split())
with concurrent.futures.ThreadPoolExecutor(200) as pool:
    print(*filter(None, pool.map(lambda it: probe(*it), probes)), sep="\\n")
"""
HANDSHAKE = {f"tcp {HOST} 6783", f"tcp {HOST6} 6783"}
"""The control port answers, to say why it refuses; `test_closed_by_default.py` tries to join there."""


@pytest.fixture
def world() -> Iterator[Internet]:
    """The host `H`, another customer `T`, and `N` on a private network. `H.c` is a container, and `N.c` behind `H`."""
    with (
        internet(H=f"{HOST} {HOST6} {LAN}1", T=f"{PROVIDER}2 {PROVIDER6}2", N=f"{LAN}3") as world,
        ExitStack() as stack,
    ):
        behind = world.lab.namespace("N", "c").name
        world.sh("H", f"ip link add lan up type veth peer name eth0 netns {behind}")
        world.sh("H", "ip address add 172.20.0.1/24 dev lan; ip address add fd00:20::1/64 dev lan nodad")
        world.sh(
            "N.c",
            f"ip link set eth0 up; ip address add {BEHIND}/24 dev eth0; ip address add {BEHIND6}/64 dev eth0 nodad",
        )
        world.sh("N.c", "ip route add default via 172.20.0.1; ip route add default via fd00:20::1")
        for cidr in ("10.0.0.0/8", "172.16.0.0/12", "169.254.0.0/16"):
            world.sh("T", f"ip route add {cidr} via {HOST}")
            world.sh("N", f"ip route add {cidr} via {LAN}1")
        world.sh("T", f"ip route add fc00::/7 via {HOST6}")
        for target in ("H.c", "N.c"):
            server = stack.enter_context(world.lab.start(target, sys.executable, "-m", "http.server", "-b::", str(WEB)))
            stack.callback(server.kill)
        yield world


def scan(world: Internet, scanner: str) -> set[str]:
    links = [link for target in ("H", "H.c") for link in json.loads(world.run(target, "ip", "-json", "address"))]
    addresses = [it["local"] for link in links if link["ifname"] != "lo" for it in link["addr_info"]]
    addresses = [address for address in (*addresses, BEHIND, BEHIND6) if not address.startswith("fe80:")]
    ports = {*re.findall(r":(\d+) ", world.run("H", "ss", "-Hlntu")), "53", str(WEB), str(EXPORTED)}
    return set(
        filter(
            None, world.run(scanner, sys.executable, "-c", SCANNER, " ".join(addresses), " ".join(ports)).split("\n")
        )
    )


def findings(world: Internet) -> set[str]:
    """Return what the other customer reaches, besides the control port at any address."""
    found = scan(world, "T")
    assert found >= HANDSHAKE, "the scanner works in both families"
    return {line for line in found if not re.fullmatch(r"tcp \S+ 6783", line)}


def test_bare_host(world: Internet) -> None:
    world.launch("H", RANGES)
    world.attach("H")
    assert findings(world) == set()


def test_exposed_host_also_after_a_flush_and_after_hiding(world: Internet) -> None:
    world.launch("H", RANGES, "--secure")
    container, _ = world.attach("H")
    world.run("H", "weave", "expose")
    eventually(lambda: f"tcp {container} {WEB}" in scan(world, "N"))
    assert findings(world) == set()
    world.run("H", "nft", "flush", "ruleset")
    eventually(lambda: {"weave-edge", "weave-forwarding"} <= set(world.run("H", "nft", "list", "tables").split()))
    world.run("H", "weave", "hide")
    assert findings(world) == set()


def test_trusted_clients_and_a_host_that_already_routed_are_left_alone(world: Internet) -> None:
    world.run("H", "sysctl", "-qw", "net.ipv4.ip_forward=1")
    world.launch("H", RANGES, f"--trusted-subnets={PROVIDER6}2/128")
    _, container6 = world.attach("H")
    world.run("H", "weave", "expose")
    wanted = {f"tcp {BEHIND} {WEB}", f"tcp {container6} {WEB}"}
    eventually(lambda: {line for line in findings(world) if line.endswith(f" {WEB}")} == wanted)


def test_host_with_an_export(world: Internet) -> None:
    world.launch("H", RANGES)
    container, _ = world.attach("H")
    world.run("H", "weave", "service", "export", "web", str(EXPORTED), "--to", f"{container}:{WEB}")
    eventually(lambda: f"tcp {HOST} {EXPORTED}" in scan(world, "T"))
    assert {line for line in findings(world) if not line.endswith(f" {EXPORTED}")} == set()


@pytest.mark.parametrize("kind", ["node", "plugin"])
def test_metrics_of_a_node_and_of_the_plugin(world: Internet, kind: str, tmp_path: Path) -> None:
    """The node has a password, because its API server is absent. `tests/kubernetes` has nodes without one."""
    entries = {
        "context": {"cluster": "c", "user": "c"},
        "cluster": {"server": "http://127.0.0.1:9"},
        "user": {"token": "t"},
    }
    kubeconfig = {"current-context": "c", **{f"{name}s": [{"name": "c", name: entries[name]}] for name in entries}}
    (file := tmp_path / "kubeconfig").write_text(json.dumps(kubeconfig))
    args = {
        "node": ("--kubernetes", f"--kubeconfig={file}", "--password=only-for-this-test"),
        "plugin": (MANAGED_PLUGIN, "--status-addr=", "--no-dns"),
    }[kind]
    for extra, expected in (((), set()), (("--metrics-addr=0.0.0.0:6782",), {f"tcp {HOST} 6782"})):
        with world.lab.start("H", "weave", "agent", *args, *world.options("H"), *extra) as agent:
            try:
                eventually(lambda: f"tcp {LAN}1 6782" in scan(world, "N"))
                assert {line for line in findings(world) if line.split()[1] in (HOST, HOST6) or not extra} == expected
            finally:
                agent.terminate()
