"""Tests that real agents recover without a manual restart from faults of hosts, addresses, processes and firewalls."""

import ipaddress
import itertools
import os
import signal
import socket
import time
from collections.abc import Iterator
from dataclasses import dataclass

import pytest

from adapters.shared import agent_process
from adapters.tools.lab import kernel as lab_kernel
from adapters.tools.lab.file import parse
from adapters.tools.lab.hosts import Lab, peer_name
from tests.kernel.agents.spoofed_frames import BROADCAST_MAC, IPV4, MARK_SIZE, ethernet, packet
from tests.kernel.hostile_world import SLEEVE_PORT, VXLAN_PORT, NamespaceThread, World, datagrams, vxlan
from tests.support.labs import HostTable, consensus, lab_file
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.waiting import eventually

pytestmark = NEEDS_PRIVILEGES
PASSWORD = f"correct-horse-{os.getpid()}"
SUSPEND_S = 35.0
"""Longer than every timeout between hosts, so that all state must be re-established."""
MOVED = "198.18.99.2"
RECOVERY_S = 60.0
"""The time limit for recoveries that take seconds on an idle machine."""
RECONNECT_S = 120.0
"""The time limit for recoveries that need a TCP timeout of 30 s and then a reconnect."""
ATTEMPTS_MAX = 6
"""The most connection attempts of a refused host in `WATCH_S`: one at once, then a backoff from 2 s with 50% jitter."""
WATCH_S = 6.0
MARKER = b"injected".ljust(MARK_SIZE, b"!")[:MARK_SIZE]


@dataclass(slots=True)
class SuspendedHost:
    """A pair of hosts, one of which is suspended."""

    world: World
    """The two hosts."""
    since: float
    """When the host was suspended, on the monotonic clock."""
    processes: tuple[int, ...]
    """The PIDs of A's agent and sleeve process."""


@pytest.fixture(scope="module")
def suspended() -> Iterator[SuspendedHost]:
    """Suspend host A like a laptop. The other tests run in the meantime."""
    world = World(f"wnfl{os.getpid()}")
    try:
        world.pings_within(RECOVERY_S)
        agent, sleeve_pid = world.agent(), world.sleeve_pid()
        assert sleeve_pid is not None
        world.lab.cut("A", "B")
        for pid in (agent, sleeve_pid):
            os.kill(pid, signal.SIGSTOP)
        yield SuspendedHost(world, time.monotonic(), (agent, sleeve_pid))
    finally:
        world.close()


@pytest.fixture(scope="module", autouse=True)
def _suspend_first(suspended: SuspendedHost) -> None:
    """Suspend the host before any test runs."""


@pytest.fixture(scope="module")
def plain() -> Iterator[World]:
    world = World(f"wnfp{os.getpid()}")
    yield world
    world.close()


@pytest.fixture(scope="module")
def encrypted() -> Iterator[World]:
    world = World(f"wnfs{os.getpid()}", "--password", PASSWORD)
    yield world
    world.close()


def inject(world: World) -> int:
    """Send VXLAN to A with B's spoofed address, and return how many frames reached A's container."""
    sniffer = world.container_a.sniff("ethwe")
    # Subnet isolation passes a packet that seems to come from the container's neighbour.
    body = packet(world.addresses["b"], world.addresses["a"]) + MARKER
    frame = ethernet("02:00:00:00:07:07", BROADCAST_MAC, IPV4, body)
    with world.attacker.udp_socket(world.b, SLEEVE_PORT) as sock:
        for source, target in itertools.product(world.short_ids, (0, *world.short_ids)):
            sock.sendto(vxlan(frame, source=source, target=target), (world.target, VXLAN_PORT))
    time.sleep(0.2)
    count = sum(MARKER in received for received in sniffer.frames())
    sniffer.close()
    return count


@pytest.mark.parametrize("kind", ["plain", "encrypted"])
def test_killed_sleeve_process_is_restarted(kind: str, request: pytest.FixtureRequest) -> None:
    world: World = request.getfixturevalue(kind)
    world.pings_within(RECOVERY_S)
    agent, sleeve_pid = world.agent(), world.sleeve_pid()
    assert sleeve_pid is not None
    os.kill(sleeve_pid, signal.SIGKILL)
    eventually(lambda: world.sleeve_pid() not in (None, sleeve_pid), timeout_s=RECOVERY_S)
    world.pings_within(RECOVERY_S)
    assert world.agent() == agent
    assert world.report()["Weavenet"]["Dropped"]["SleeveDeaths"] == 1


def test_spoofed_vxlan_is_delivered_if_no_password_is_set(plain: World) -> None:
    plain.pings_within(RECOVERY_S)
    assert inject(plain) > 0


def test_flushed_overlay_firewall_is_restored_within_seconds(encrypted: World) -> None:
    for args in (("flush", "ruleset"), ("delete", "table", "inet", "weave-guard")):
        assert encrypted.lab.run("A", "nft", *args).returncode == 0
        eventually(encrypted.is_firewall_intact, timeout_s=5)
        assert inject(encrypted) == 0
        assert encrypted.dropped()["Guard input"] > 0


def test_traffic_and_fastdp_recover_after_a_peers_address_changes(plain: World) -> None:
    move(plain)
    plain.pings_within(RECOVERY_S)
    eventually(lambda: MOVED in connections(plain) and "established" in connections(plain), timeout_s=RECONNECT_S)
    eventually(lambda: "fastdp" in connections(plain), timeout_s=RECOVERY_S)
    plain.pings_within(RECOVERY_S)


def test_killed_agent_and_sleeve_process_let_no_plaintext_vxlan_through(encrypted: World) -> None:
    encrypted.pings_within(RECOVERY_S)
    agent, sleeve_pid = encrypted.agent(), encrypted.sleeve_pid()
    assert sleeve_pid is not None
    os.kill(agent, signal.SIGKILL)
    eventually(lambda: not agent_process.is_alive(agent), timeout_s=RECOVERY_S)
    sniffer = encrypted.host_a.sniff("to-B")
    assert " 0% packet loss" in encrypted.ping(), "the sleeve process must keep forwarding"
    os.kill(sleeve_pid, signal.SIGKILL)
    eventually(lambda: not agent_process.is_alive(sleeve_pid), timeout_s=RECOVERY_S)
    assert " 0 received" in encrypted.ping()
    assert " 0 received" in encrypted.ping(source="B.b", target="a")
    frames = list(sniffer.frames(outgoing=True))
    sniffer.close()
    assert frames, "the other host must keep sending"
    for source in (encrypted.a, encrypted.b):
        assert datagrams(frames, VXLAN_PORT, source) == []
    assert inject(encrypted) == 0
    with encrypted.host_a.udp_socket() as sock, pytest.raises(PermissionError):
        sock.sendto(vxlan(bytes(60), source=1, target=2), (encrypted.b, VXLAN_PORT))
    encrypted.lab.launch("A")
    encrypted.pings_within(RECOVERY_S)


def test_encrypted_traffic_recovers_after_a_peers_address_changes(encrypted: World) -> None:
    agents = [encrypted.agent(host) for host in "AB"]
    move(encrypted)
    encrypted.pings_within(RECOVERY_S)
    assert [encrypted.agent(host) for host in "AB"] == agents


def connections(world: World) -> str:
    return world.weave("A", "status", "connections")


def move(world: World) -> None:
    """Change B's address on its link to A."""
    for host, args in (
        ("A", f"route add {MOVED}/32 dev to-B"),
        ("B", f"addr del {world.b}/30 dev to-A"),
        ("B", f"addr add {MOVED}/32 dev to-A"),
        ("B", f"route add {world.a}/32 dev to-A src {MOVED}"),
    ):
        lab_kernel.ip(*args.split(), namespace=world.lab.namespace(host))


def mixed_text(name: str) -> str:
    """Return A and three hosts that will dial it: B, one with A's peer name, and one without an agent yet."""
    hosts: dict[str, HostTable] = {
        "A": {"peers": []},
        "B": {"peers": ["A"]},
        "N": {"peers": ["A"], "launch": ["--name", peer_name(name, "A")]},
        "R": {"peers": ["A"], "launch": False},
    }
    return lab_file(name, hosts, launch=consensus(2), links=("AB", "AN", "AR"), containers=("B.b", "R.r"))


@pytest.fixture(scope="module")
def mixed() -> Iterator[Lab]:
    text = mixed_text(f"wnfn{os.getpid()}")
    with Lab(parse(text), say=lambda _: None) as lab:
        yield lab


@pytest.mark.nightly("test_duplicate_peers.py has the main case")
def test_duplicate_peer_name_is_refused_on_both_sides_and_retries_back_off(mixed: Lab) -> None:
    def connections_of(host: str) -> str:
        return mixed.run(host, "weave", "status", "connections").stdout

    for host in "AN":
        eventually(lambda host=host: "another host has this host's name" in connections_of(host), timeout_s=RECOVERY_S)  # type: ignore[misc]
    eventually(lambda: "established" in connections_of("A"), timeout_s=RECOVERY_S)
    assert _count_attempts(mixed) <= ATTEMPTS_MAX
    assert connections_of("A").count("established") == 1
    assert "established" in connections_of("B"), "other hosts must be unaffected"
    assert "established" not in connections_of("N")


@pytest.mark.nightly("the simulator covers it")
def test_ip_range_mismatch_is_reported_and_each_host_allocates_from_its_own(mixed: Lab) -> None:
    assert mixed.attach("B", "b", "net:default")
    init = f"seed={peer_name(mixed.file.name, 'R')}"
    launch = ("weave", "launch", "--nickname", "R", "--name", peer_name(mixed.file.name, "R"), "--ipalloc-init", init)
    result = mixed.run("R", *launch, "--ipalloc-range", "10.96.0.0/12", mixed.address("A", "R"))
    assert result.returncode == 0, result.stderr
    for host in "ABR":
        eventually(
            lambda host=host: "different --ipalloc-range" in mixed.run(host, "weave", "status").stdout,
            timeout_s=RECOVERY_S,
        )  # type: ignore[misc]
    mixed.add_container("B", "b2")
    for host, name, network in (("B", "b2", "10.32.0.0/12"), ("R", "r", "10.96.0.0/12")):
        assert ipaddress.ip_address(mixed.attach(host, name)) in ipaddress.ip_network(network)


def _count_attempts(lab: Lab) -> int:
    """Count N's connection attempts to A during `WATCH_S`, from its next one: the backoff may be longer than that."""
    thread = NamespaceThread(lab, "A")
    sniffer = thread.sniff("to-N")
    eventually(lambda: any(map(_is_syn, sniffer.frames())), "N's next attempt", timeout_s=RECOVERY_S)
    time.sleep(WATCH_S)
    count = 1 + sum(map(_is_syn, sniffer.frames()))
    sniffer.close()
    thread.close()
    return count


def _is_syn(frame: bytes) -> bool:
    is_tcp = frame[12:14] == b"\x08\0" and frame[23] == socket.IPPROTO_TCP
    # SYN, and no ACK.
    return is_tcp and frame[34 + 13] & 0x12 == 0x02


def test_suspended_host_reconnects_after_resume_without_a_restart(suspended: SuspendedHost) -> None:
    time.sleep(max(0.0, suspended.since + SUSPEND_S - time.monotonic()))
    world = suspended.world
    assert "established" not in world.weave("B", "status", "connections")
    for pid in suspended.processes:
        os.kill(pid, signal.SIGCONT)
    world.lab.heal("A", "B")
    world.pings_within(RECONNECT_S)
    assert (world.agent(), world.sleeve_pid()) == suspended.processes
