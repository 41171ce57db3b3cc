"""Reports the members that this host cannot reach, with commands that can be pasted."""

import shlex
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace

from core.facts.index import FactIndex
from core.health.diagnostic import WARNING, ReportedProblem
from core.health.problems import Problem
from core.mesh.build_status import NO_AGENT
from core.mesh.connections.shared_subnets import is_in_lan_range
from core.mesh.status import PeerStatus
from core.mesh.transports.underlay_and_mtu import addresses_of
from core.types import PeerName, address_text, is_v4
from core.views.advice import connect_advice
from core.views.containers import NOT_CONNECTED
from core.views.status import Status


def with_unreachable_hosts(
    problems: Iterable[ReportedProblem], status: Status, facts: FactIndex, states: Mapping[PeerName, str]
) -> Iterator[ReportedProblem]:
    """Yield the problems, and report each unreachable host once, with its failed connection if there is one."""
    nicknames = Counter(host.nickname for host in status.mesh.peers)
    lost: dict[str, PeerStatus] = {
        host.peer: host for host in status.mesh.peers if states.get(host.peer) == NOT_CONNECTED
    }
    own_address = _public_address(facts, status.config.peer) if lost else ""
    for problem in problems:
        host = lost.pop(problem.peer, None)
        if host is None:
            yield problem
            continue
        label, argument = _names_of(host, nicknames)
        advice = "; ".join(filter(None, (f"check that {label} is up", problem.advice)))
        if problem.code in NO_AGENT:
            advice += f"; {_remedies(argument, own_address)}"
        text, subject = f"{label} is unreachable: {problem.result}", host.nickname or host.peer
        yield replace(problem, result=text, advice=advice, kind=Problem.PEER_UNREACHABLE, subject=subject)
    for host in lost.values():
        label, argument = _names_of(host, nicknames)
        advice = _advice_without_attempt(status, host.peer, argument, own_address)
        text, subject = f"{label} is unreachable", host.nickname or host.peer
        yield ReportedProblem(WARNING, "peers", text, advice, host.peer, kind=Problem.PEER_UNREACHABLE, subject=subject)


def _advice_without_attempt(status: Status, peer: PeerName, argument: str, own_address: str) -> str:
    """Advise on a host for which no failed connection is shown."""
    if peer in status.mesh.separated:
        return (
            "'weave forget' has separated it from this host; to join it again, run 'weave connect' with its address; "
            f"if it is gone for good, run 'weave rmpeer {argument}'"
        )
    address = dict(status.mesh.unused_public).get(peer)
    connect = "" if address is None else f"{connect_advice(address, status.config.port)}; "
    return f"check that it is up, and run 'weave doctor' there; {connect}{_remedies(argument, own_address)}"


def _names_of(host: PeerStatus, nicknames: Mapping[str, int]) -> tuple[str, str]:
    """Return what to call a host in a sentence, and in a command. A reinstalled host has its predecessor's nickname."""
    if not host.nickname:
        return host.peer, host.peer
    if nicknames[host.nickname] > 1:
        return f"{host.nickname} ({host.peer})", host.peer
    return host.nickname, shlex.quote(host.nickname)


def _remedies(argument: str, own_address: str) -> str:
    """Advise on a host that responds at no known address. Removing it comes last, because it may be running."""
    return (
        "if it has a new address, run 'weave connect NEW_ADDRESS' here; "
        f"if this host has, run 'weave connect {own_address or 'NEW_ADDRESS'}' there; "
        f"if it is gone for good, run 'weave rmpeer {argument}'"
    )


def _public_address(facts: FactIndex, peer: PeerName) -> str:
    """Return a public address of a host, preferably IPv4; empty if it has none, as behind a NAT."""
    addresses = sorted(addresses_of(facts, peer), key=lambda address: not is_v4(address))
    return next((text for text in map(address_text, addresses) if not is_in_lan_range(text)), "")
