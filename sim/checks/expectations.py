"""Checks the assertions in a simulation scenario (its `expect` list).

Each assertion requires or forbids a text in a host's status, DNS records or earlier responses at a given time.
`sim.run` calls `check_expectation` at that time. A failure raises a `Violation` that quotes the actual lines.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

from core.ipam.address_range import amount
from core.ipam.status import IpamStatus
from core.replica import Replica
from core.types import address_text
from core.views.status import Status
from sim.checks.former_wording import former_wordings
from sim.expected.state import Violation
from sim.scenario import EXPECTATION_LABEL, Expectation
from sim.simulation import Simulation
from sim.world.host import Host


def check_expectation(simulation: Simulation, expectation: Expectation) -> None:
    """Check an expectation on each of its hosts. Raises: Violation."""
    for index in expectation.hosts:
        host = simulation.world.hosts[index]
        lines = lines_of(simulation, host, expectation.part)
        if not expectation.is_met_by((*lines, *(former for line in lines for former in former_wordings(line)))):
            verb = "must not show" if expectation.never else "should show"
            shown = "; ".join(repr(line) for line in lines) or "nothing"
            when = f"at {simulation.world.now_us // 1000} ms {host.name} {verb}"
            raise Violation(
                f"{EXPECTATION_LABEL}: {when} {expectation.shows!r} among its {expectation.part}, and shows {shown}"
            )


def lines_of(simulation: Simulation, host: Host, part: str) -> tuple[str, ...]:
    """Return one part of a host's status. While its agent is down, only earlier responses and DNS records are shown."""
    if part == "answers":
        return tuple(simulation.expected.replies[host.index])
    if part == "names":
        return tuple(_names(host))
    if not isinstance(host.replica, Replica):
        return ()
    return tuple(_READERS[part](host.replica.describe(host.clock.at(simulation.world.now_us))))


def _names(host: Host) -> Iterable[str]:
    """Yield the records that the DNS server resolves."""
    for key in sorted(host.served):
        yield f"{key} {' '.join(address_text(answer.address) for answer in host.served[key].hosts)}"


def _alarms(status: Status) -> Iterable[str]:
    return status.alarms


def _connections(status: Status) -> Iterable[str]:
    return (f"{line.nickname or line.address} {line.state} {line.info}" for line in status.mesh.connections)


def _interfaces(status: Status) -> Iterable[str]:
    return (
        f"{item.container} {' '.join(item.addresses)} {'up' if item.is_up else item.waits_for}"
        for item in status.attachments
    )


def _conflicts(ipam: IpamStatus) -> Iterable[str]:
    return ipam.conflicts


def _held(ipam: IpamStatus) -> Iterable[str]:
    return (f"{ident} {' '.join(str(cidr) for cidr in cidrs)}" for ident, cidrs in ipam.held)


def _owners(ipam: IpamStatus) -> Iterable[str]:
    return (
        f"{owner.nickname or owner.peer} {amount(owner.addresses)}{'' if owner.is_reachable else ' unreachable'}"
        for owner in ipam.owners
    )


def _pending(ipam: IpamStatus) -> Iterable[str]:
    return (f"{wait.ident} {' '.join(wait.wants)}: {wait.why}" for wait in ipam.pending)


def _stranded(ipam: IpamStatus) -> Iterable[str]:
    return (f"{ident} {address} {owner}" for address, ident, owner in ipam.stranded)


def _of_ipam(read: Callable[[IpamStatus], Iterable[str]]) -> Callable[[Status], Iterable[str]]:
    return lambda status: () if status.ipam is None else read(status.ipam)


_READERS: dict[str, Callable[[Status], Iterable[str]]] = {
    "alarms": _alarms,
    "conflicts": _of_ipam(_conflicts),
    "connections": _connections,
    "held": _of_ipam(_held),
    "interfaces": _interfaces,
    "owners": _of_ipam(_owners),
    "pending": _of_ipam(_pending),
    "state": _of_ipam(lambda ipam: (ipam.state,)),
    "stranded": _of_ipam(_stranded),
    "warnings": _of_ipam(lambda ipam: ipam.warnings),
    "terminations": lambda status: (str(status.mesh.terminations),),
}
"""The line format of each part."""
