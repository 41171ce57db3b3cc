"""Tests that the userspace forwarding process (sleeve) outlives its agent, and is replaced without losing a frame."""

import os
import signal
import subprocess
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest

from adapters.agent.children.handover import stop_processes
from adapters.shared.agent_process import is_alive
from datapath.sleeve import handover
from datapath.sleeve.neighbour import RECONNECT_MS
from datapath.sleeve.tunnels import LINGER_MS
from tests.kernel.sleeve.traffic import Pings
from tests.kernel.sleeve.worker_world import SECRET, UDP_PORT, SleeveHost, pair, tunnel
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = NEEDS_PRIVILEGES
NEXT_SESSION, THIRD_SESSION = "fedcba9876543210", "0011223344556677"
DROP_MTU_PROBES = "table ip mtu { chain input { type filter hook input priority 0; udp length > 1450 drop; }; }"
BUSY_S = 2.0
"""How long the sleeve process is starved of CPU time."""


@pytest.fixture(params=[True, False], ids=["sealed", "plain"])
def hosts(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[tuple[SleeveHost, SleeveHost]]:
    created = pair(is_sealed=request.param, directory=tmp_path)
    yield created
    for host in created:
        host.remove()


@pytest.fixture
def encrypted(tmp_path: Path) -> Iterator[tuple[SleeveHost, SleeveHost]]:
    created = pair(directory=tmp_path)
    yield created
    for host in created:
        host.remove()


def renew(host: SleeveHost, other: int, *, outbound: bool, is_sealed: bool, session: str = NEXT_SESSION) -> None:
    """Set the tunnel of a new session."""
    desired = replace(tunnel(other, f"198.18.0.{other}", outbound=outbound, is_sealed=is_sealed), session=session)
    host.run(lambda: host.sleeve.set_tunnel(desired, session.encode() * 2))


def test_handover_to_a_new_agent_loses_no_frames(hosts: tuple[SleeveHost, SleeveHost]) -> None:
    one, two = hosts
    is_sealed = one.sleeve.tunnels()[0].is_sealed
    for host in hosts:
        host.wait(lambda host=host: host.mtu() > 1300)  # type: ignore[misc]  # binds the loop's host
    old_pid = one.sleeve.pid
    assert old_pid is not None
    with Pings(one) as pings:
        one.replace_agent()
        one.wait(lambda: not is_alive(old_pid))
        time.sleep(0.5)
        for host in hosts:
            host.events.clear()
        renew(two, 1, outbound=False, is_sealed=is_sealed)
        two.wait(two.is_up)
        two.events.clear()
        # Outlast the new tunnel's grace period. The neighbour does not know the session yet, so the old tunnel is used.
        two.wait_for(3)
        assert two.last() is None
        renew(one, 2, outbound=True, is_sealed=is_sealed)
        for host in hosts:
            host.wait(lambda host=host: host.mtu() > 1300)  # type: ignore[misc]  # as above
        time.sleep(LINGER_MS / 1000 + 1)
    assert pings.lost == 0, pings.output


def test_no_frame_is_lost_when_a_third_session_begins_after_only_one_end_has_switched(
    encrypted: tuple[SleeveHost, SleeveHost],
) -> None:
    """A clock jump just after a restart does this. Here, lost path MTU probes delay the switch of the second host."""
    one, two = encrypted
    for host in encrypted:
        host.wait(lambda host=host: host.mtu() > 1300)
    nft = ("ip", "netns", "exec", one.name, "nft")
    with Pings(one) as pings:
        subprocess.run((*nft, DROP_MTU_PROBES), check=True)
        one.events.clear()
        renew(one, 2, outbound=True, is_sealed=True)
        renew(two, 1, outbound=False, is_sealed=True)
        # The first report only repeats the MTU of the old tunnel.
        one.wait(lambda: len(one.events) > 1 and one.mtu() > 1300)
        renew(one, 2, outbound=True, is_sealed=True, session=THIRD_SESSION)
        renew(two, 1, outbound=False, is_sealed=True, session=THIRD_SESSION)
        subprocess.run((*nft, "delete table ip mtu"), check=True)
        time.sleep(1)
    assert pings.lost == 0, pings.output


def test_sleeve_process_keeps_forwarding_without_an_agent(encrypted: tuple[SleeveHost, SleeveHost]) -> None:
    one, two = encrypted
    old_pid = one.sleeve.pid
    assert old_pid is not None
    one.run(one.sleeve.close)
    two.events.clear()
    with Pings(one) as pings:
        time.sleep(4)
    assert (pings.lost, two.events) == (0, []), "the neighbour must see no interruption"
    one.replace_agent_after_close()
    one.wait(lambda: not is_alive(old_pid))


def test_sleeve_process_can_open_sockets_without_an_agent(encrypted: tuple[SleeveHost, SleeveHost]) -> None:
    """It needs to if the neighbour's new sleeve process, on a busy host, is slow to learn of a new session."""
    one, _ = encrypted
    old_pid = one.sleeve.pid
    assert old_pid is not None
    renew(one, 2, outbound=True, is_sealed=True)
    one.run(one.sleeve.close)
    with Pings(one) as pings:
        time.sleep(RECONNECT_MS / 1000 + 1)
    assert is_alive(old_pid)
    assert pings.lost == 0, pings.output
    one.replace_agent_after_close()


def test_sleeve_process_exits_on_a_final_shutdown(encrypted: tuple[SleeveHost, SleeveHost]) -> None:
    one, _ = encrypted
    old_pid = one.sleeve.pid
    assert old_pid is not None
    one.sleeve.is_final = True
    one.run(one.sleeve.close)
    assert not is_alive(old_pid)
    one.replace_agent_after_close()


def test_orphaned_sleeve_process_can_be_stopped(encrypted: tuple[SleeveHost, SleeveHost]) -> None:
    one, _ = encrypted
    old_pid = one.sleeve.pid
    assert old_pid is not None
    one.run(one.sleeve.close)
    stop_processes(one.directory)
    assert not is_alive(old_pid)
    stop_processes(one.directory)
    one.replace_agent_after_close()


def test_incompatible_or_hung_sleeve_process_is_terminated_at_handover(
    encrypted: tuple[SleeveHost, SleeveHost], monkeypatch: pytest.MonkeyPatch
) -> None:
    one, two = encrypted
    old_pid = one.sleeve.pid
    assert old_pid is not None
    monkeypatch.setattr(handover, "FORMAT", "of another time")
    assert handover.take_over(str(one.directory)) is None
    one.wait(lambda: not is_alive(old_pid))
    # The agent has started a new sleeve process in the meantime.
    one.wait(lambda: one.sleeve.pid not in (None, old_pid) and one.sleeve.is_running("weave-sleeve", 6783))
    desired = tunnel(2, "198.18.0.2", outbound=True, is_sealed=True)
    one.run(lambda: one.sleeve.set_tunnel(desired, SECRET))
    one.events.clear()
    one.wait(one.is_up)
    new_pid = one.sleeve.pid
    assert new_pid is not None
    os.kill(new_pid, signal.SIGSTOP)
    one.replace_agent()
    one.wait(lambda: not is_alive(new_pid))
    one.events.clear()
    renew(one, 2, outbound=True, is_sealed=True)
    renew(two, 1, outbound=False, is_sealed=True)
    one.wait(one.is_up)


def test_sleeve_process_starved_of_cpu_still_hands_over_its_tunnels(encrypted: tuple[SleeveHost, SleeveHost]) -> None:
    """On a busy host, a process may get no CPU time for a second. Its tunnels must survive that."""
    one, _ = encrypted
    old_pid = one.sleeve.pid
    assert old_pid is not None
    os.kill(old_pid, signal.SIGSTOP)
    with ThreadPoolExecutor(1) as pool:
        taking_over = pool.submit(handover.take_over, str(one.directory))
        time.sleep(BUSY_S)
        os.kill(old_pid, signal.SIGCONT)
        state = taking_over.result()
    assert state is not None
    assert len(state.tunnels) == 1
    state.close()


def test_hung_sleeve_process_is_replaced(encrypted: tuple[SleeveHost, SleeveHost]) -> None:
    one, _ = encrypted
    old_pid = one.sleeve.pid
    assert old_pid is not None
    os.kill(old_pid, signal.SIGSTOP)
    one.wait(lambda: one.last("prober") is not None, 3)
    assert one.sleeve.pid == old_pid, "the process may still recover"
    one.wait(lambda: one.sleeve.pid not in (None, old_pid), 10)
    assert "did not answer" in one.sleeve.problem


def test_sleeve_process_that_recovers_from_a_short_stall_is_kept(encrypted: tuple[SleeveHost, SleeveHost]) -> None:
    one, _ = encrypted
    old_pid = one.sleeve.pid
    assert old_pid is not None
    os.kill(old_pid, signal.SIGSTOP)
    one.wait(lambda: one.last("prober") is not None, 3)
    one.events.clear()
    os.kill(old_pid, signal.SIGCONT)
    one.wait(one.is_up, 3)
    assert one.sleeve.pid == old_pid


def test_handover_socket_is_accessible_only_to_root(encrypted: tuple[SleeveHost, SleeveHost]) -> None:
    assert (encrypted[0].directory / handover.NAME).stat().st_mode & 0o777 == 0o600


def test_frames_move_between_punched_ports_and_the_usual_one_without_loss(
    encrypted: tuple[SleeveHost, SleeveHost],
) -> None:
    def uses(host: SleeveHost, port: int) -> bool:
        return f"198.18.0.{host.number}:{port} " in host.sh("ss", "-Hun", "state", "established").stdout

    one, two = encrypted
    with Pings(one) as pings:
        for port in (61_001, 61_002, UDP_PORT):
            for host, other in ((one, two), (two, one)):
                desired = replace(
                    tunnel(other.number, f"198.18.0.{other.number}", outbound=host is one, is_sealed=True),
                    session=f"{port:016}",
                    port=port,
                    punched_from="" if port == UDP_PORT else f"198.18.0.{host.number}",
                )
                host.run(partial(host.sleeve.set_tunnel, desired, desired.session.encode() * 2))
            for host in encrypted:
                host.wait(partial(uses, host, port))
                host.wait_for(1.5)
        # The punched ports are closed once the last tunnel has taken over.
        one.wait(lambda: not uses(one, 61_001) and not uses(one, 61_002), seconds=3 * LINGER_MS / 1000)
    assert pings.lost == 0


def test_punched_tunnel_from_the_same_port_to_another_one_gets_its_own_socket(
    encrypted: tuple[SleeveHost, SleeveHost],
) -> None:
    """The first host is behind a NAT that changes ports, so it punches from the sleeve's own port each time."""
    one, two = encrypted
    with Pings(one) as pings:
        for port in (61_001, 61_002):
            for host, other, local_port, remote_port in ((one, two, UDP_PORT, port), (two, one, port, UDP_PORT)):
                desired = replace(
                    tunnel(other.number, f"198.18.0.{other.number}", outbound=host is one, is_sealed=True),
                    session=f"{port:016}",
                    port=remote_port,
                    punched_from=f"198.18.0.{host.number}",
                    punched_port=local_port,
                )
                host.run(partial(host.sleeve.set_tunnel, desired, desired.session.encode() * 2))
                # Each end must aim at the new port by itself: a NAT would drop a packet that it could follow.
                host.wait(partial(has_socket, host, local_port, remote_port))
            for host in encrypted:
                host.wait_for(1.5)
    assert pings.lost == 0


def has_socket(host: SleeveHost, local_port: int, remote_port: int) -> bool:
    return bool(host.sh("ss", "-Huan", f"sport = :{local_port} and dport = :{remote_port}").stdout)
