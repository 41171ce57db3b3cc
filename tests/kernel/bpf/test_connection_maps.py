"""Tests with single packets and small maps which TCP connections are protected from eviction, and which are counted."""

import contextlib
import struct
from collections.abc import Iterator

import pytest

from core.health.diagnostic import OK, WARNING
from core.kernel.policy_objects import NO_SET
from datapath.bpf import connection_maps, syscall
from datapath.bpf.connection_maps import ESTABLISHED, FLOW, FLOWS, KEY
from datapath.bpf.policy_maps import PortPolicy
from datapath.bpf.programs import Programs
from datapath.checks.diagnostics import LaunchSettings, kernel_findings
from datapath.netlink import interfaces
from tests.kernel.bpf.single_packets import DENY_ALL, DROPPED, LOOPBACK, OTHER, OWN, TCP, UDP, run
from tests.kernel.bpf.small_connection_maps import CAPACITY, small_connection_maps
from tests.kernel.datapath_world import MTU, PORT, Host, devices
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = NEEDS_PRIVILEGES
FLAGS = {"F": 1, "S": 2, "R": 4, "A": 16}
CLIENT, SERVER = 1000, 2000
"""The client has the lower port, so a connection that has lost its entry is denied."""
OPEN = ">S <SA >A"
CLOSED = f"{OPEN} >FA <FA >A"
DAY = 86_400


@pytest.fixture
def programs(monkeypatch: pytest.MonkeyPatch) -> Iterator[Programs]:
    """The eBPF programs, with a container whose policy denies all ingress."""
    # Force new maps, even if an agent runs on this machine.
    monkeypatch.setattr(interfaces, "interfaces", tuple)
    with small_connection_maps():
        loaded = Programs(None)
        loaded.policy.set_port(LOOPBACK, PortPolicy(DENY_ALL, NO_SET, (OWN,)))
        yield loaded
        loaded.close()


def send(programs: Programs, packets: str, own: int = CLIENT, other: int = SERVER) -> bool:
    """Return whether all packets pass. `>` is outbound and `<` inbound, followed by TCP flags or by `U` for UDP."""
    verdicts = []
    for direction, *flags in packets.split():
        ports = (own, other) if direction == ">" else (other, own)
        path = ("from_container", OWN, OTHER) if direction == ">" else ("to_container", OTHER, OWN)
        header = struct.pack("!HH8xBB6x", *ports, 0x50, sum(FLAGS.get(flag, 0) for flag in flags))
        verdicts.append(run(programs, *path, (UDP if "U" in flags else TCP, 0, header)))
    return DROPPED not in verdicts


def churn(programs: Programs, packets: str = ">U <U", capacities: int = 4, port: int = 53) -> None:
    for number in range(capacities * CAPACITY):
        send(programs, packets, 10_000 + number, port)


def copies(programs: Programs) -> int:
    batches = syscall.map_batches(programs._maps[ESTABLISHED], KEY.size, FLOW.size)
    return sum(len(keys) for keys, _ in batches) // KEY.size


def age_only_flow(programs: Programs, seconds: int) -> None:
    ((key, value),) = syscall.map_batches(programs._maps[FLOWS], KEY.size, FLOW.size)
    caller, seen, *rest = FLOW.unpack(value)
    syscall.map_update(programs._maps[FLOWS], key, FLOW.pack(caller, (seen - seconds) % 2**32, *rest))


@pytest.mark.parametrize(
    "others",
    [">U <U", ">S", ">A", "<S", ">S <RA", ">S <SA", ">S <SA >R", CLOSED, f"{CLOSED} <FA >A", f"{OPEN} >RA <A >R"],
)
def test_other_traffic_neither_evicts_an_open_connection_nor_leaves_copies(programs: Programs, others: str) -> None:
    assert send(programs, OPEN)
    churn(programs, others)
    assert send(programs, "<A")
    assert copies(programs) == programs.established_connections() == 1


@pytest.mark.parametrize(
    "history",
    [
        pytest.param(f"{OPEN} >FA <A", id="half-closed"),
        pytest.param(f"{OPEN} >S", id="late duplicate SYN"),
        pytest.param(f"{OPEN} <R >A <A", id="stray RST"),
        pytest.param(f"{CLOSED} {OPEN}", id="reused after FINs"),
        pytest.param(f"{OPEN} <R {OPEN}", id="reused after an RST"),
        pytest.param(f"{OPEN} >FA {OPEN} <FA", id="reused after one FIN"),
        pytest.param(">S >S <SA <SA >A >A >FA >FA", id="each packet passes two hooks"),
        pytest.param(">S <S >SA <SA", id="simultaneous open"),
    ],
)
def test_connection_is_kept_until_both_ends_close_it(programs: Programs, history: str) -> None:
    send(programs, history)
    churn(programs)
    assert send(programs, "<A <FA >FA <A")
    assert copies(programs) == 0


@pytest.mark.parametrize("history", [CLOSED, f"{OPEN} <R", f"{OPEN} >R"])
def test_finished_connection_passes_late_packets_until_it_is_evicted(programs: Programs, history: str) -> None:
    assert send(programs, f"{history} <R")
    churn(programs)
    assert not send(programs, "<A")


def test_beyond_the_capacity_the_longest_idle_connection_is_lost_and_new_ones_are_kept(programs: Programs) -> None:
    assert send(programs, OPEN, CLIENT - 1)
    churn(programs, OPEN, port=80)
    assert connection_maps.established(programs._maps).count > 0.7 * CAPACITY
    assert send(programs, OPEN)
    churn(programs, CLOSED, capacities=10)
    assert send(programs, "<A")
    assert not send(programs, "<A", CLIENT - 1)


def test_restored_connection_obeys_a_new_policy(programs: Programs) -> None:
    assert send(programs, OPEN)
    churn(programs)
    programs.policy.set_port(LOOPBACK, PortPolicy(DENY_ALL, DENY_ALL, (OWN,)))
    assert not send(programs, "<A")


def test_tcp_connection_may_be_idle_for_a_month(programs: Programs) -> None:
    assert send(programs, OPEN)
    age_only_flow(programs, 30 * DAY)
    assert send(programs, "<A")


def test_idle_udp_connection_expires(programs: Programs) -> None:
    assert send(programs, ">U <U")
    age_only_flow(programs, 200)
    assert not send(programs, "<U")


def test_idle_connection_is_not_counted(programs: Programs, monkeypatch: pytest.MonkeyPatch) -> None:
    assert send(programs, OPEN)
    later = connection_maps.now() + 400
    monkeypatch.setattr(connection_maps, "now", lambda: later)
    assert (copies(programs), programs.established_connections()) == (1, 0)


def test_doctor_warns_of_many_recently_used_open_connections_but_not_of_a_full_map(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def verdict() -> str:
        settings = LaunchSettings("weave", PORT, MTU, 50, ("10.32.0.0/12",), (), has_password=False)
        findings = host.run(lambda: tuple(kernel_findings(settings)))
        return next(finding.verdict for finding in findings if finding.what == "translated connections")

    with small_connection_maps(), contextlib.ExitStack() as stack:
        host = Host(1)
        stack.callback(host.remove)
        host.create(*devices(host.number))
        programs = host.driver._programs
        programs.policy.set_port(LOOPBACK, PortPolicy(DENY_ALL, NO_SET, (OWN,)))
        churn(programs, CLOSED)
        assert verdict() == OK
        # With more, eviction would free a batch of entries, which is a large part of so small a map.
        for number in range(int(0.85 * CAPACITY)):
            send(programs, OPEN, 30_000 + number)
        assert verdict() == WARNING
        later = connection_maps.now() + 400
        monkeypatch.setattr(connection_maps, "now", lambda: later)
        assert verdict() == OK
