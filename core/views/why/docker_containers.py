"""Explains what Docker reports about an attached container: whether it is ready, and whether it is listed."""

from collections.abc import Iterator

from core.containers.description import READY
from core.containers.index import all_containers, state_of
from core.containers.shared_labels import DISABLED, SHARED, WHY_NOT_SHARED
from core.facts.types import ContainerRecord
from core.types import PeerName
from core.views.containers import CONNECTED, RESTARTING, UNREACHABLE, container_state
from core.views.why.evidence import Evidence, Step


def docker_identities(evidence: Evidence) -> Iterator[tuple[str, PeerName, str, ContainerRecord]]:
    """Yield each identity of a container on the network with its host, ID and fact. A sidecar has only its ID."""
    for peer, ident, record in all_containers(evidence.past.context.facts):
        for holder in record.holders or ((ident,) if record.networks else ()):
            yield holder, peer, ident, record


def docker_steps(evidence: Evidence, holder: str) -> Iterator[Step]:
    """Yield the steps for the container that is attached under an identity; none if Docker does not run it."""
    for identity, peer, _, record in docker_identities(evidence):
        if identity != holder:
            continue
        if not record.holders:
            yield Step(f"it shares the network of another container: {', '.join(record.networks)}", is_main=True)
        state = state_of(record)
        effect = "" if state == READY else ", so shared DNS names and services omit it while another container is ready"
        text = f"is {state}{effect}"
        if record.is_crash_looping:
            text = f"is {RESTARTING}: it exits soon after each start"
        if shown_state(evidence, peer, record) == UNREACHABLE:
            text = f"is unreachable, like its host; it was last {state}"
        yield Step(f"Docker's container {record.name} {text}", record.at_ms, is_main=True)
        yield Step(_listing(evidence, peer, record), depth=1, is_main=record.sharing != DISABLED)


def shown_state(evidence: Evidence, peer: PeerName, record: ContainerRecord | None) -> str:
    """Return the state of a container in the words of `weave ls`."""
    return container_state(record, CONNECTED if evidence.has_route(peer) else None)


def _listing(evidence: Evidence, peer: PeerName, record: ContainerRecord) -> str:
    """Explain whether this host's discovery socket lists a container."""
    why = "" if record.sharing == SHARED else WHY_NOT_SHARED.get(record.sharing, record.sharing)
    if not why and not evidence.is_served(peer):
        why = f"{evidence.of(peer)} is unreachable from this host"
    if why:
        return f"not listed for reverse proxies: {why}"
    return "listed for reverse proxies" + (
        "" if state_of(record) == READY else ", which do not use it until it is ready"
    )
