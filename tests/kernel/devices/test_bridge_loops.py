"""Tests that one of two links to the same LAN is blocked, and takes over when the other one fails."""

from contextlib import closing
from pathlib import Path

import pytest

from datapath.devices import bridge_loops
from datapath.devices.bridge_loops import LoopDetector
from tests.kernel.new_namespace import in_new_namespace, run, show
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.waiting import eventually

pytestmark = NEEDS_PRIVILEGES


def states() -> dict[str, str]:
    return {link["ifname"]: link["linkinfo"]["info_slave_data"]["state"] for link in show("ip link show master weave")}


@in_new_namespace
def test_loop_blocks_one_port_until_the_other_is_removed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(bridge_loops, "WAIT_S", 0.02)
    # Without IPv6 and IGMP, nothing but the probes circulates.
    if (setting := Path("/proc/sys/net/ipv6/conf/default/disable_ipv6")).exists():
        setting.write_text("1")
    for bridge in ("weave", "lan"):
        run(f"ip link add {bridge} up type bridge mcast_snooping 0")
    for name in ("one", "two"):
        run(f"ip link add {name} up master weave type veth peer name lan-{name}")
        run(f"ip link set lan-{name} up master lan")
    with closing(LoopDetector("weave")) as detector:
        eventually(lambda: "creates a loop" in detector.check(), "the alarm")
        ports = {state: name for name, state in states().items()}
        assert sorted(ports) == ["forwarding", "listening"]
        run(f"ip link del {ports['forwarding']}")
        eventually(lambda: detector.check() == "", "the end of the alarm")
    assert states() == {ports["listening"]: "forwarding"}
