"""The faults, each with its repair, and with what the manual allows it to interrupt.

The source is "When a part is down" in docs/explanation/overview.md.
"""

import time
from collections.abc import Callable
from dataclasses import dataclass
from enum import Flag, auto
from functools import partial

from tests.chaos.hosts import Host


class Outage(Flag):
    """What running containers may lose during a fault of one host."""

    NONE = 0
    FASTDP = auto()
    """Traffic between the hosts in the kernel."""
    SLEEVE = auto()
    """Traffic between the hosts in userspace."""
    NAMES = auto()
    """Lookups on that host of the other host's containers."""
    OTHER_NAMES = auto()
    """Lookups on that host that Docker may answer: of external names, and of its own containers."""
    RECORDS = auto()
    """Lookups of that host's containers on the other host."""
    POLICY = auto()
    """Enforcement of the policy, because a plugin's container gets its labels only after it has restarted."""
    DNS = NAMES | OTHER_NAMES
    LINK = FASTDP | SLEEVE | NAMES | RECORDS
    ALL = LINK | DNS | POLICY


@dataclass(frozen=True, slots=True)
class Fault:
    """Something that happens to one host."""

    inject: Callable[[Host, int], None]
    """Takes the duration in seconds, which some faults ignore. Returns when the operator has repaired the fault."""
    outage: Outage = Outage.NONE
    weight: int = 3
    """How often it is chosen, relative to the others."""


def _kill(process: str, host: Host, duration_s: int) -> None:
    _signal(host, "KILL", host.pids(process))
    # The agent restarts its helper processes. These hosts have no systemd to restart the agent.
    if process == "agent":
        time.sleep(duration_s)
        host.weave("launch", "--resume")


def _stall(process: str, host: Host, duration_s: int) -> None:
    pids = host.pids(process)
    _signal(host, "STOP", pids)
    time.sleep(duration_s)
    # The agent may have replaced a helper process that did not respond.
    host.machine.try_run("sh", "-c", f"kill -CONT {' '.join(pids)}")


def _signal(host: Host, name: str, pids: list[str]) -> None:
    assert pids, f"{host.name} does not run the process that should get SIG{name}"
    host.machine("sh", "-c", f"kill -{name} {' '.join(pids)}")


def _stop(host: Host, duration_s: int) -> None:
    host.weave("stop")
    time.sleep(duration_s)
    host.weave("launch", "--resume")


def _set(host: Host, _: int) -> None:
    host.weave("set", f"--nickname={host.name}-{host.pids('agent')[0]}")


def _upgrade(host: Host, _: int) -> None:
    host.has_previous_release = False
    host.weave("upgrade", "--force")


def _restart_docker(host: Host, duration_s: int) -> None:
    host.machine.stop_docker()
    if "--live-restore" not in host.machine.dockerd_options:
        # Docker 28 leaves the task of a container that starts during its shutdown, and can never start that one again.
        host.kill_containers()
    time.sleep(duration_s)
    host.machine.start_docker()


def _flush_firewall(host: Host, _: int) -> None:
    # Docker does not restore its own rules.
    host.machine("sh", "-ec", "iptables-save >/run/rules; nft flush ruleset; iptables-restore /run/rules")


def _partition(host: Host, duration_s: int) -> None:
    host.router("sh", "-c", "echo 0 >/proc/sys/net/ipv4/ip_forward")
    time.sleep(duration_s)
    host.router("sh", "-c", "echo 1 >/proc/sys/net/ipv4/ip_forward")


def _cut_power(host: Host, duration_s: int) -> None:
    # Without a link, the kernel cannot notify the peer that the connections are closed.
    host.router("ip", "link", "delete", host.name)
    host.crash()
    host.machine.cut_power()
    time.sleep(duration_s)
    host.plug_in()
    # The order of the systemd units.
    host.weave("launch", "--resume")
    host.machine.start_docker()


_HELPER_OUTAGES = {
    **dict.fromkeys(("plugin", "proxy", "discovery"), Outage.NONE),
    "dns": Outage.DNS,
    "sleeve": Outage.SLEEVE,
}
FAULTS = {
    "none": Fault(lambda host, duration_s: None, weight=1),
    "kill-agent": Fault(partial(_kill, "agent")),
    "stall-agent": Fault(partial(_stall, "agent")),
    **{f"kill-{name}": Fault(partial(_kill, name), outage, weight=2) for name, outage in _HELPER_OUTAGES.items()},
    **{f"stall-{name}": Fault(partial(_stall, name), outage, weight=1) for name, outage in _HELPER_OUTAGES.items()},
    "stop": Fault(_stop, Outage.SLEEVE | Outage.DNS | Outage.RECORDS),
    "set": Fault(_set),
    "upgrade": Fault(_upgrade),
    # On its networks, Docker's own DNS server answers these queries.
    "restart-docker": Fault(_restart_docker, Outage.OTHER_NAMES),
    # External queries need Docker's masquerading.
    "flush-firewall": Fault(_flush_firewall, Outage.OTHER_NAMES),
    "partition": Fault(_partition, Outage.LINK),
    "cut-power": Fault(_cut_power, Outage.ALL),
}
