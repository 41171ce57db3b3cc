"""Warns about hosts that `weave forget` has separated from this one, while their connections are still open."""

import shlex
from collections.abc import Iterator, Mapping

from core.facts.index import FactIndex
from core.health.diagnostic import ReportedProblem, warning
from core.health.problems import Problem
from core.mesh.connections.target_groups import forgotten_pairs
from core.types import PeerName
from core.views.containers import CONNECTED
from core.views.status import Status
from core.wording.peer_names import SHOWN_MAX


def separated_host_problems(
    status: Status, facts: FactIndex, states: Mapping[PeerName, str]
) -> Iterator[ReportedProblem]:
    """Yield one warning for all such hosts, with the command that undoes the separation."""
    connected = [peer for peer in status.mesh.separated if states.get(peer) == CONNECTED]
    if not connected:
        return
    names = {host.peer: host.nickname or host.peer for host in status.mesh.peers}
    shown = sorted(names.get(peer, peer) for peer in connected)
    hosts = ", ".join(shown[:SHOWN_MAX]) + (", ..." if len(shown) > SHOWN_MAX else "")
    message = f"'weave forget' has separated this host from {hosts}: the connections are open, but will not be restored"
    undo = next(_undo_commands(status, facts, connected, names), f"run 'weave connect' with the address of {shown[0]}")
    advice = f"to stay together, {undo}; to finish the separation, restart the agents of one group"
    yield warning(Problem.PEERS_SEPARATED, "peers", message, advice)


def _undo_commands(
    status: Status, facts: FactIndex, connected: list[PeerName], names: Mapping[PeerName, str]
) -> Iterator[str]:
    """Yield the reverse of each `weave forget` between this side and those hosts. Its address is known to work."""
    for pair, record in forgotten_pairs(facts).items():
        others = [peer for peer in pair if peer in status.mesh.separated]
        if record.separates and len(others) == 1 and others[0] in connected:
            yield f"run 'weave connect {shlex.quote(record.target)}' on {names.get(pair[0], pair[0])}"
