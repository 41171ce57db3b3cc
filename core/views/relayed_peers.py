"""Explains why the traffic to a peer is relayed, and how the operator can get a direct link.

A relay delivers all traffic, so these are notices and no problems. `core.views.problem_list` lists them.
"""

import shlex
from collections.abc import Iterator

from core.config import Config
from core.health.diagnostic import INFO, ReportedProblem
from core.health.problems import Problem
from core.mesh.status import PeerBehindNat, UnusedSubnet
from core.types import HostPort
from core.views.advice import ports_text
from core.views.punch_advice import punch_advice
from core.views.status import Status


def direct_link_notices(status: Status) -> Iterator[ReportedProblem]:
    """Yield a notice for each peer to which a direct or a shorter link may be possible."""
    for unused in status.mesh.unused_subnets:
        text, advice = _describe_unused_subnet(unused, status.config)
        yield ReportedProblem(INFO, "peers", text, advice, unused.peer, code=Problem.SHARED_SUBNET, subject=unused.name)
    for hidden in status.mesh.behind_nat:
        text = f"traffic to {hidden.name} is relayed, because it is behind a NAT at {hidden.nat.host}"
        advice = with_punch_advice(_forwarding_advice(hidden, status), status, hidden.peer)
        yield ReportedProblem(INFO, "peers", text, advice, hidden.peer, code=Problem.BEHIND_NAT, subject=hidden.name)


def with_punch_advice(advice: str, status: Status, peer: str) -> str:
    """Add the state of hole punching to the advice for a relayed peer, if that is an option for the two hosts."""
    punching = next((item for item in status.mesh.hole_punching if item.peer == peer), None)
    if punching is None:
        return advice
    name = next((host.nickname for host in status.mesh.peers if host.peer == peer), "") or peer
    return f"{advice}; {punch_advice(punching, name, status.config)}"


def _forwarding_advice(hidden: PeerBehindNat, status: Status) -> str:
    connect = _connect_command(hidden.nat, status.config)
    there = f"forward {ports_text(hidden.nat.port)} on that NAT to {hidden.name} and run {connect}"
    here = "forward them to this host" if status.mesh.own_nats else "open them on this host"
    return f"for a direct link, {there}, or {here} and connect from {hidden.name}"


def _describe_unused_subnet(unused: UnusedSubnet, config: Config) -> tuple[str, str]:
    """Return the text and the advice. Two private networks often have the same subnet, so this is no problem."""
    name, target = unused.name, unused.target
    connect = _connect_command(target, config)
    if unused.connected_at:
        text = (
            f"{name} is connected at {unused.connected_at}, but its address {target.host} is in a subnet of this host"
        )
        return text, f"to use that subnet, run {connect} here, and connect to this host's address on {name}"
    if unused.same_nat:
        text = f"traffic to {name} is relayed, although both hosts are behind the NAT at {unused.same_nat}"
        return text, f"if this host can reach {name} at its private address {target.host}, run {connect}"
    text = f"traffic to {name} is relayed, although its address {target.host} is in a subnet of this host"
    if unused.failure is not None:
        advice = f"if both hosts are on that network, open {ports_text(target.port)} on {name}, then run {connect}"
        return f"{text}: no connection could be made there", advice
    return text, f"if both hosts are on that network, run {connect}"


def _connect_command(target: HostPort, config: Config) -> str:
    return f"'weave connect {target.host if target.port == config.port else shlex.quote(str(target))}'"
