"""Tests that real agents recover without a manual restart from faults of hosts, addresses, processes and firewalls."""

from __future__ import annotations

import ipaddress
import itertools
import os
import signal
import socket
import time
from collections.abc import Iterator
from dataclasses import dataclass

import pytest

from adapters.command.lab import kernel as lab_kernel
from adapters.command.lab.file import parse
from adapters.command.lab.hosts import Lab, peer_name
from adapters.shared import agent_process
from tests.kernel.hostile_world import SLEEVE_PORT, VXLAN_PORT, Member, World, datagrams, vxlan
from tests.support.labs import HostTable, consensus, lab_file
from tests.support.waiting import eventually

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="agents and namespaces need root")
PASSWORD = f"correct-horse-{os.getpid()}"
ASLEEP_S = 35.0
"""Longer than every timeout between hosts, so that all state must be re-established."""
MOVED = "198.18.99.2"
BACK_S = 60.0
"""The time limit for recoveries that take seconds on an idle machine."""
AGAIN_S = 120.0
"""The time limit for recoveries that need a TCP timeout of 30 s and then a reconnect."""
CALLS_MAX = 6
"""The most connection attempts of a refused host in `WATCH_S`: one at once, then a backoff from 2 s with 50% jitter."""
WATCH_S = 6.0


@dataclass(slots=True)
class Asleep:
    """A pair of hosts, one of which is suspended."""

    world: World
    """The two hosts."""
    since: float
    """When the host was suspended, on the monotonic clock."""
    processes: tuple[int, ...]
    """The PIDs of A's agent and sleeve process."""


@pytest.fixture(scope="module")
def asleep() -> Iterator[Asleep]:
    """Suspend host A like a laptop. The other tests run in the meantime."""
    world = World(f"wnfl{os.getpid()}")
    try:
        world.pings_within(BACK_S)
        agent, worker = world.agent(), world.worker()
        assert worker is not None
        world.lab.cut("A", "B")
        for pid in (agent, worker):
            os.kill(pid, signal.SIGSTOP)
        yield Asleep(world, time.monotonic(), (agent, worker))
    finally:
        world.close()


@pytest.fixture(scope="module", autouse=True)
def _begin(asleep: Asleep) -> None:
    """Suspend the host before any test runs."""


@pytest.fixture(scope="module")
def plain() -> Iterator[World]:
    world = World(f"wnfp{os.getpid()}")
    yield world
    world.close()


@pytest.fixture(scope="module")
def sealed() -> Iterator[World]:
    world = World(f"wnfs{os.getpid()}", "--password", PASSWORD)
    yield world
    world.close()


def inject(world: World) -> int:
    """Send VXLAN to A with B's spoofed address, and return how many frames reached A's container."""
    ear = world.inside.ear("ethwe")
    frame = b"\xff" * 6 + b"\x02\0\0\0\x07\x07\x88\xb6" + b"injected" + bytes(60)
    with world.evil.mouth(world.b, SLEEVE_PORT) as mouth:
        for source, target in itertools.product(world.numbers, (0, *world.numbers)):
            mouth.sendto(vxlan(frame, source=source, target=target), (world.target, VXLAN_PORT))
    time.sleep(0.2)
    count = sum(b"injected" in heard for heard in ear.frames())
    ear.close()
    return count


@pytest.mark.parametrize("kind", ["plain", "sealed"])
def test_killed_sleeve_process_is_restarted(kind: str, request: pytest.FixtureRequest) -> None:
    world: World = request.getfixturevalue(kind)
    world.pings_within(BACK_S)
    agent, worker = world.agent(), world.worker()
    assert worker is not None
    os.kill(worker, signal.SIGKILL)
    eventually(lambda: world.worker() not in (None, worker), timeout_s=BACK_S)
    world.pings_within(BACK_S)
    assert world.agent() == agent
    assert world.report()["Weavenet"]["Dropped"]["SleeveDeaths"] == 1


def test_spoofed_vxlan_is_delivered_if_no_password_is_set(plain: World) -> None:
    plain.pings_within(BACK_S)
    assert inject(plain) > 0


def test_flushed_overlay_firewall_is_restored_within_seconds(sealed: World) -> None:
    for words in (("flush", "ruleset"), ("delete", "table", "inet", "weave-guard")):
        assert sealed.lab.run("A", "nft", *words).returncode == 0
        eventually(sealed.guard_is_there, timeout_s=5)
        assert inject(sealed) == 0
        assert sealed.dropped()["Guard input"] > 0


def test_traffic_and_fastdp_recover_after_a_peers_address_changes(plain: World) -> None:
    move(plain)
    plain.pings_within(BACK_S)
    eventually(lambda: MOVED in connections(plain) and "established" in connections(plain), timeout_s=AGAIN_S)
    eventually(lambda: "fastdp" in connections(plain), timeout_s=BACK_S)
    plain.pings_within(BACK_S)


def test_killed_agent_and_sleeve_process_let_no_plaintext_vxlan_through(sealed: World) -> None:
    sealed.pings_within(BACK_S)
    agent, worker = sealed.agent(), sealed.worker()
    assert worker is not None
    os.kill(agent, signal.SIGKILL)
    eventually(lambda: not agent_process.is_alive(agent), timeout_s=BACK_S)
    wire = sealed.wire.ear("to-B")
    assert " 0% packet loss" in sealed.ping(), "the worker carries on, and encrypts"
    os.kill(worker, signal.SIGKILL)
    eventually(lambda: not agent_process.is_alive(worker), timeout_s=BACK_S)
    assert " 0 received" in sealed.ping()
    assert " 0 received" in sealed.ping(source="B.b", target="a")
    heard = list(wire.frames(outgoing=True))
    wire.close()
    assert heard, "the other host goes on asking"
    for source in (sealed.a, sealed.b):
        assert datagrams(heard, VXLAN_PORT, source) == []
    assert inject(sealed) == 0
    with sealed.wire.mouth() as mouth, pytest.raises(PermissionError):
        mouth.sendto(vxlan(bytes(60), source=1, target=2), (sealed.b, VXLAN_PORT))
    sealed.lab.launch("A")
    sealed.pings_within(BACK_S)


def test_encrypted_traffic_recovers_after_a_peers_address_changes(sealed: World) -> None:
    agents = [sealed.agent(host) for host in "AB"]
    move(sealed)
    sealed.pings_within(BACK_S)
    assert [sealed.agent(host) for host in "AB"] == agents


def connections(world: World) -> str:
    return world.weave("A", "status", "connections")


def move(world: World) -> None:
    """Change B's address on its link to A."""
    for host, words in (
        ("A", f"route add {MOVED}/32 dev to-B"),
        ("B", f"addr del {world.b}/30 dev to-A"),
        ("B", f"addr add {MOVED}/32 dev to-A"),
        ("B", f"route add {world.a}/32 dev to-A src {MOVED}"),
    ):
        lab_kernel.ip(*words.split(), namespace=world.lab.namespace(host))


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


def test_duplicate_peer_name_is_refused_on_both_sides_and_retries_back_off(mixed: Lab) -> None:
    def seen(host: str) -> str:
        return mixed.run(host, "weave", "status", "connections").stdout

    for host in "AN":
        eventually(lambda host=host: "another host has this host's name" in seen(host), timeout_s=BACK_S)  # type: ignore[misc]
    eventually(lambda: "established" in seen("A"), timeout_s=BACK_S)
    calls = _calls(mixed)
    assert 1 <= calls <= CALLS_MAX
    assert seen("A").count("established") == 1
    assert "established" in seen("B"), "others are none the worse for it"
    assert "established" not in seen("N")


def test_ip_range_mismatch_is_reported_and_each_host_allocates_from_its_own(mixed: Lab) -> None:
    assert mixed.attach("B", "b", "net:default")
    init = f"seed={peer_name(mixed.file.name, 'R')}"
    launch = ("weave", "launch", "--nickname", "R", "--name", peer_name(mixed.file.name, "R"), "--ipalloc-init", init)
    done = mixed.run("R", *launch, "--ipalloc-range", "10.96.0.0/12", mixed.address("A", "R"))
    assert done.returncode == 0, done.stderr
    for host in "ABR":
        eventually(
            lambda host=host: "different --ipalloc-range" in mixed.run(host, "weave", "status").stdout, timeout_s=BACK_S
        )  # type: ignore[misc]
    mixed.add_container("B", "b2")
    for host, name, network in (("B", "b2", "10.32.0.0/12"), ("R", "r", "10.96.0.0/12")):
        assert ipaddress.ip_address(mixed.attach(host, name)) in ipaddress.ip_network(network)


def _calls(lab: Lab) -> int:
    """Count N's connection attempts to A during `WATCH_S`."""
    member = Member(lab, "A")
    ear = member.ear("to-N")
    time.sleep(WATCH_S)
    count = 0
    for frame in ear.frames():
        is_tcp = frame[12:14] == b"\x08\0" and frame[23] == socket.IPPROTO_TCP
        # SYN, and no ACK.
        count += is_tcp and frame[34 + 13] & 0x12 == 0x02
    ear.close()
    member.close()
    return count


def test_suspended_host_reconnects_after_resume_without_a_restart(asleep: Asleep) -> None:
    time.sleep(max(0.0, asleep.since + ASLEEP_S - time.monotonic()))
    world = asleep.world
    assert "established" not in world.weave("B", "status", "connections")
    for pid in asleep.processes:
        os.kill(pid, signal.SIGCONT)
    world.lab.heal("A", "B")
    world.pings_within(AGAIN_S)
    assert (world.agent(), world.worker()) == asleep.processes
