"""Advises on how any two hosts that are relayed can get a direct link, for the web UI.

If this host is one of the two, the advice is that of its `weave doctor`. Only the two hosts know why their own dials
fail. So any other host says what the facts show, and refers to their doctors for the rest.
"""

import shlex
from collections.abc import Iterator
from typing import NamedTuple

from core.facts.index import FactIndex
from core.facts.keys import peer_key
from core.facts.types import PeerRecord
from core.mesh.connections.peer_locations import is_public, parse_address
from core.mesh.connections.shared_subnets import certain_nats_of
from core.mesh.status import PunchStatus
from core.mesh.transports.underlay_and_mtu import addresses_of
from core.types import HostPort, PeerName
from core.views.advice import ports_text
from core.views.problem_list import list_notices, list_problems
from core.views.punch_advice import punch_advice
from core.views.status import Status


class Finding(NamedTuple):
    """One reason why two hosts have no link, and its remedy."""

    message: str
    advice: str


class DirectLinkAdvice:
    """The advice of one status, for any number of pairs."""

    def __init__(self, status: Status, facts: FactIndex) -> None:
        self._config = status.config
        self._facts = facts
        self._hosts = {host.peer: host for host in status.mesh.peers}
        self._doctor = [item for item in (*list_problems(status), *list_notices(status)) if item.what == "peers"]
        self._nats: dict[PeerName, HostPort | None] = {}

    def for_pair(self, one: PeerName, two: PeerName) -> list[Finding]:
        """Return at least one finding."""
        me = self._config.peer
        if me in (one, two):
            other = two if one == me else one
            if reported := [Finding(item.result, item.advice) for item in self._doctor if item.peer == other]:
                return reported
        message = f"only {self._name(one)} and {self._name(two)} know whether they dial each other, and why that fails"
        return [*self._nat_findings(one, two), Finding(message, "run 'weave doctor' on both")]

    def _nat_findings(self, one: PeerName, two: PeerName) -> Iterator[Finding]:
        nat_of_one, nat_of_two = self._nat_of(one), self._nat_of(two)
        if nat_of_one and nat_of_two and nat_of_one.host == nat_of_two.host:
            message = f"both hosts are behind the NAT at {nat_of_one.host}"
            remedy = f"run 'weave connect PRIVATE_ADDRESS' on {self._name(one)}"
            yield Finding(message, f"if {self._name(two)} can be reached at a private address, {remedy}")
            return
        for hidden, nat, dialler in ((one, nat_of_one, two), (two, nat_of_two, one)):
            if nat is not None:
                yield self._forwarding_finding(hidden, nat, dialler)
        # The advice on hole punching calls this host by no name, so it would be ambiguous for its own pairs.
        is_third_host = self._config.peer not in (one, two)
        if is_third_host and all(nat is not None and is_public(nat.host) for nat in (nat_of_one, nat_of_two)):
            yield from self._punching_findings(one, two)

    def _forwarding_finding(self, hidden: PeerName, nat: HostPort, dialler: PeerName) -> Finding:
        name = self._name(hidden)
        forward = f"forward {ports_text(nat.port)} on that NAT to {name}"
        connect = f"run 'weave connect {shlex.quote(str(nat))}' on {self._name(dialler)}"
        return Finding(f"{name} is behind a NAT at {nat.host}", f"for a direct link, {forward}, and {connect}")

    def _punching_findings(self, one: PeerName, two: PeerName) -> Iterator[Finding]:
        lacking = [host for host in (one, two) if not self._hosts[host].punches_holes]
        if not lacking:
            message = "both hosts have --hole-punching, but no attempt has led to a link yet"
            yield Finding(message, f"run 'weave why {shlex.quote(self._name(two))}' on {self._name(one)}")
            return
        remedies = (punch_advice(PunchStatus(host, (host,)), self._name(host), self._config) for host in lacking)
        yield Finding("hole punching may connect them without a forwarded port", "; ".join(dict.fromkeys(remedies)))

    def _nat_of(self, host: PeerName) -> HostPort | None:
        """Return the address at which other hosts see a host behind a NAT, with the port on which it listens."""
        if host not in self._nats:
            record = self._facts.get(host, peer_key(), PeerRecord)
            nats = certain_nats_of(self._facts, host) if addresses_of(self._facts, host) else []
            self._nats[host] = parse_address(nats[0], record.port) if nats and record else None
        return self._nats[host]

    def _name(self, host: PeerName) -> str:
        return self._hosts[host].nickname or host
