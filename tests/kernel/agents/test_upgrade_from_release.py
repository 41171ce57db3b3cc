"""Hosts that run an earlier release are upgraded one by one, and lose no packet, DNS record or recording."""

from __future__ import annotations

import json
import os
import socket
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import pytest
from dnslib import DNSRecord

from adapters.command.lab import kernel as lab_kernel
from adapters.command.lab.hosts import Lab, peer_name
from core.defaults import DNS_SERVER
from core.events import AttachRequested, OpsDone
from core.formats.recording import Recording
from core.version import VERSION
from datapath.netns import run_in
from datapath.sleeve.aead import AEGIS, CHACHA
from tests.kernel.packets_each_ms import Pings
from tests.support.labs import lab_file, quiet_lab
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.releases import (
    VERSION_0_6_0,
    VERSION_0_7_0,
    VERSION_0_8_0,
    VERSION_0_9_0,
    VERSION_0_10_0,
    VERSION_0_11_0,
    released_weave,
)
from tests.support.timeouts import SLOW_TIMEOUT_S
from tests.support.waiting import eventually

pytestmark = NEEDS_PRIVILEGES
NAME = f"wnur{os.getpid()}"
PASSWORDS = {"fastdp": "", "sleeve": "correct horse battery"}
CPU_FLAGS = {"A": "aes avx", "B": "aes"}
"""Up to 0.9.0, the sleeve between these CPUs used AEGIS."""


@pytest.fixture(
    scope="module", params=[VERSION_0_6_0, VERSION_0_7_0, VERSION_0_8_0, VERSION_0_9_0, VERSION_0_10_0, VERSION_0_11_0]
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
    """Return the prefix for a command that starts an agent: the host's CPU flags, and the password."""
    cpu_info = directory / f"cpuinfo-{host}"
    cpu_info.write_text(f"flags: {CPU_FLAGS[host]}\n")
    env = ("env", f"WEAVE_PASSWORD={PASSWORDS[transport]}") if PASSWORDS[transport] else ()
    return ("unshare", "--mount", "sh", "-c", 'mount --bind "$0" /proc/cpuinfo && exec "$@"', str(cpu_info), *env)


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


@pytest.mark.parametrize("transport", PASSWORDS)
@pytest.mark.parametrize("old_weave", [VERSION_0_9_0], indirect=True)
def test_pings_lookups_and_a_policy_survive_an_upgrade_and_its_change_of_cipher(
    lab: Lab, old_weave: str, tmp_path: Path, transport: str
) -> None:
    address = start_network(lab, old_weave, transport, tmp_path)
    stranger = run(lab, "A", old_weave, "attach", str(lab.namespace("A", "denied").path))
    run(lab, "A", old_weave, "expose")
    eventually(lambda: lab.run("A.denied", "ping", "-c1", "-W1", address).returncode == 0)
    head = {"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": "all-but-one"}}
    rule = {"from": [{"ipBlock": {"cidr": "0.0.0.0/0", "except": [f"{stranger}/32"]}}]}
    (tmp_path / "policy").write_text(json.dumps({**head, "spec": {"podSelector": {}, "ingress": [rule]}}))
    run(lab, "B", old_weave, "policy", "apply", str(tmp_path / "policy"))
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
