"""Advises how to keep the right data through a move that `weave compose-up` has refused. It performs no I/O."""

import shlex
from collections.abc import Collection, Iterator

from adapters.tools.compose.data import Kind
from adapters.tools.compose.moves import Move
from adapters.tools.compose.project import listed
from adapters.tools.compose.whereabouts import Whereabouts
from core.compose.taking import Taking

RECOVERY = "see 'Recover from a lost host' in docs/how-to/compose-storage.md"


def advice_for(move: Move, project: str) -> Iterator[str]:
    """Yield the lines that follow the refusal."""
    evidence, targets = move.change.evidence, listed(move.change.hosts)
    service = evidence.service
    if paths := listed(storage.source for storage in evidence.storage if storage.kind in (Kind.DIRECTORY, Kind.FILE)):
        yield f"If {service} only reads {paths}, add :ro to the mount in the Compose file; it is then no longer data."
        # A host claims its directories, but not its shares.
        if move.change.hosts == {move.change.me} and not evidence.claims:
            yield f"If {paths} is a network share on {listed(move.sources)}, mount it here too."
    # A stopped container, or an old placement, says less than a container that runs.
    sources = (move.sources & evidence.running) or (move.sources & evidence.with_container) or move.sources
    sources = move.change.claimants or sources
    if move.is_duplicate:
        yield f"To keep one copy of the data, place {service} only on the host that has it."
    elif move.targets_have_it:
        yield (
            f"Copy nothing: the data on {targets} stays in use, and that on {listed(sources)} stays there unused. "
            f"If you need the latter, place {service} there instead."
        )
    elif len(sources) > 1 or len(move.change.hosts) > 1:
        yield f"Several hosts have data of {service}: first place it on the one whose data you want to keep."
    elif listed(sources) not in move.change.connected:
        yield (
            f"{listed(sources)} is not connected, so its data cannot be sent. If that host is lost, restore a backup: "
            f"{RECOVERY}."
        )
    else:
        yield from _how_to_send(move, project, listed(sources), targets)


def is_other_project(taking: Taking, connected: Collection[str]) -> bool:
    """Return whether the data is on working hosts whose placements share no host with this one."""
    return taking.may_be_unrelated() and all(claim.host in connected for claim in taking.rivals())


def advice_for_claims(evidence: Whereabouts, taking: Taking, project: str, connected: Collection[str]) -> Iterator[str]:
    """Yield where the data was last used, and in which cases the refusal is to be overridden."""
    service, rivals = evidence.service, taking.rivals()
    for claim in rivals:
        where = f", in {listed(claim.used)}" if claim.used else ""
        yield f"The data of {claim.service} was last used on {claim.host}{where}."
    hosts = listed(claim.host for claim in rivals)
    if taking.may_be_unrelated():
        yield (
            f"If {project} on {hosts} is an unrelated project, give this one another 'name:' in its Compose file, or "
            "another COMPOSE_PROJECT_NAME in .env."
        )
    if is_other_project(taking, connected):
        yield f"If it is the same project, add '{rivals[0].host}=' to the placement."
        return
    if not rivals:
        yield f"If a disk is not mounted, mount it. If the data is lost, restore a backup: {RECOVERY}."
    if present := listed(str(storage) for storage in evidence.storage if storage.is_here):
        yield f"This host has {present}. If that is a restored backup, or the data that you want, use --force once."
    else:
        yield "After you have restored a backup here, use --force once."
    yield f"For a deliberate fresh start, --force gives up the former data of {service}, and deletes nothing."


def _how_to_send(move: Move, project: str, source: str, target: str) -> Iterator[str]:
    evidence, is_here = move.change.evidence, source == move.change.me
    action = "repeat this command" if is_here else f"first apply this placement on {source}"
    yield (
        f"To move the data too, {action} with --send-to {shlex.quote(f'{target}:DIRECTORY')}, "
        f"which is the SSH name of {target} and the directory of {project} there."
    )
    if is_here and (detached := listed(str(storage) for storage in evidence.storage if not storage.source)):
        yield f"That leaves out {detached}, which no container has: 'docker compose down' detaches anonymous volumes."
