"""Tests how the agent controls a real sleeve process: path reports, restarts and the removal of tunnels."""

import os
import signal
import time

from core.events import PathDown, PathUp
from core.mesh.transports.transport_selection import PROBER
from tests.kernel.datapath_world import sh
from tests.kernel.sleeve.traffic import ping
from tests.kernel.sleeve.worker_world import MTU_ON_1500, SECRET, UDP_PORT, SleeveHost, tunnel
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = NEEDS_PRIVILEGES


def test_both_ends_report_the_path_up_with_its_mtu(hosts: tuple[SleeveHost, SleeveHost]) -> None:
    one, two = hosts
    for host in hosts:
        host.wait(lambda host=host: host.mtu() >= MTU_ON_1500)  # type: ignore[misc]  # binds the loop's host
    last = one.last()
    assert isinstance(last, PathUp)
    assert last.address == f"198.18.0.2:{UDP_PORT}"
    assert len(two.sleeve.tunnels()) == 1


def test_path_failure_and_recovery_are_reported_within_seconds(encrypted: tuple[SleeveHost, SleeveHost]) -> None:
    one, two = encrypted
    one.run(lambda: sh("nft", "add table ip deaf; add chain ip deaf in { type filter hook input priority 0; };"
                       f"add rule ip deaf in udp dport {UDP_PORT} drop"))  # fmt: skip
    one.wait(lambda: isinstance(one.last(), PathDown), 4)
    two.wait(lambda: isinstance(two.last(), PathDown), 4)
    time.sleep(1)
    one.run(lambda: sh("nft", "delete table ip deaf"))
    for host in encrypted:
        host.wait(host.is_up, 6)


def test_killed_sleeve_process_is_restarted_and_traffic_resumes(encrypted: tuple[SleeveHost, SleeveHost]) -> None:
    one, two = encrypted
    old_pid = one.sleeve.pid
    assert old_pid is not None
    os.kill(old_pid, signal.SIGKILL)
    one.wait(lambda: isinstance(one.last(PROBER), PathDown))
    assert one.sleeve.deaths == 1
    assert one.sleeve.tunnels() == ()
    desired = tunnel(2, "198.18.0.2", outbound=True, is_sealed=True)
    one.wait(lambda: _is_set(one, desired))
    assert one.sleeve.pid != old_pid
    one.wait(one.is_up)
    two.wait(two.is_up)
    one.wait(lambda: "3 received" in ping(one))


def _is_set(host: SleeveHost, desired: object) -> bool:
    try:
        host.run(lambda: host.sleeve.set_tunnel(desired, SECRET))  # type: ignore[arg-type]  # a tunnel
    except OSError:
        return False
    return True


def test_removed_tunnel_carries_no_traffic(encrypted: tuple[SleeveHost, SleeveHost]) -> None:
    one, _ = encrypted
    assert one.sleeve.remove_tunnel(one.sleeve.tunnels()[0].peer)
    assert not one.sleeve.remove_tunnel(tunnel(2, "", outbound=True, is_sealed=True).peer)
    assert " 0 received" in ping(one)
