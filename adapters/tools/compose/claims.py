"""Passes the evidence of `weave compose-up` to `core.compose.taking`, which decides. It performs no I/O."""

from collections.abc import Collection, Sequence

from adapters.tools.compose.data import Kind
from adapters.tools.compose.situation import Situation
from adapters.tools.compose.stored import Applied
from adapters.tools.compose.whereabouts import Whereabouts
from core.compose.taking import MountedData, Service, Taker, Taking


def takings(
    found: Sequence[Whereabouts], applied: Applied, named: Collection[str], situation: Situation
) -> dict[str, Taking]:
    """Return a taking for each service with data that a placement has on this host."""
    taker = Taker(
        name=situation.me,
        peer=situation.my_peer,
        named=named,
        connected=[host.name for host in situation.hosts if host.is_connected],
        has_placement=situation.applied is not None,
        claims=situation.claims,
        claimed=situation.claimed,
    )
    here = (evidence for evidence in found if evidence.service in applied.here)
    return {it.service: Taking(_service(it, applied.placement[it.service]), taker) for it in here}


def _service(evidence: Whereabouts, hosts: Collection[str]) -> Service:
    return Service(
        name=evidence.service,
        claims=evidence.claims,
        storage=[MountedData(it.identity, it.is_here, is_file=it.kind is Kind.FILE) for it in evidence.storage],
        hosts=hosts,
        placed=evidence.placed,
        running=evidence.running,
        with_container=evidence.with_container,
        overruled=evidence.overruled,
    )
