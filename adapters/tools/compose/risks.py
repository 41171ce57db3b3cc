"""Lists what `weave compose-up` does only with `--force`. It performs no I/O.

Each change is followed by the reason why it is refused:

- A service with data gets another host, without `--send-to`. It would start empty. If that host has older files, it
  would start on those.
- A volume or directory that the service has used on this host is gone. It would start empty. So it would on
  a volume that Docker has created again since.
- A service with data gets several hosts, or a replicated service gets its first volume. Each replica would have its own
  data. This is also refused in a new installation.
- A directory was emptied while no container used it. Its files may have been deleted by mistake.
- Services that share a volume or a directory get different hosts. Each host would have its own files.
- A service would lack one of its read-only mounts or network shares. It would start with an empty directory.
- A service would start here although another host has taken it over. This host has missed a move, and its data is
  outdated.
- The first placement puts a service elsewhere, although this host has its volume or files. It may have run here before
  `docker compose down`.
- The command runs in another checkout, where a service would get other storage, as with `./data`. Its data is still in
  the first checkout. A directory that you have moved with its data needs no `--force`.
- A renamed service gets another host, or would lose its anonymous volume. It is recognised by its storage, and then
  treated as under its former name.
- The containers were created with `-f`, `--env-file` or `-p`, or mount something else than the files say. The command
  would recreate them without those settings. It prints what to put into `.env`.
- `weave.yaml` from `weave compose-override` has settings of your own. The command replaces that file.
- The project has another name here, or the placement does not name this host. The project would get other volumes, or
  this host would run nothing.
- `--undo` takes containers off the networks on which policies protect them. Their published ports would open.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from adapters.tools.compose import checkouts, data, identity, needed_mounts, networks, origin, overlaps
from adapters.tools.compose.copy_advice import advice_for, advice_for_claims, is_other_project
from adapters.tools.compose.data import Kind
from adapters.tools.compose.moves import Change, Move, move_of
from adapters.tools.compose.project import Project, listed
from adapters.tools.compose.situation import Situation
from adapters.tools.compose.stored import Contents
from adapters.tools.compose.whereabouts import Whereabouts
from core.compose.newest_placement import hosts_in
from core.compose.taking import Taking


@dataclass(frozen=True, slots=True)
class Risk:
    """One reason to refuse."""

    text: str
    advice: Sequence[str] = ()
    """Further lines, which matter only before the risk is taken."""
    is_on_all_hosts: bool = False
    """The other hosts will refuse the same."""
    service: str = ""
    """The service that would move, if that is the risk."""
    has_safe_remedy: bool = False
    """The advice covers every case, so `--force` is never the right answer."""


def risks_of(
    project: Project,
    contents: Contents,
    found: Sequence[Whereabouts],
    takings: Mapping[str, Taking],
    situation: Situation,
) -> list[Risk]:
    """Return the risks of writing and applying these files."""
    sentences = (
        *_wrong_place(project, contents, situation),
        *origin.lost_options(project, situation),
        *origin.changed_mounts(project, situation),
        *checkouts.abandoned_data(project, contents.applied.here, situation),
        *_lost_in_takeover(project, situation),
        *_lost_in_renaming(project, contents, found, situation),
    )
    return [
        *map(Risk, dict.fromkeys(sentences)),
        *_moves(project, contents, found, takings, situation),
        *_losses(project, found, takings),
        *_parted_volumes(project, contents, situation),
        *_parted_paths(project, contents, situation),
        *_lacking_mounts(project, contents, situation),
    ]


def refusal(risks: Iterable[Risk]) -> list[str]:
    """Return the lines that explain some risks."""
    return [line for risk in risks for line in (risk.text, *risk.advice)]


def conclusion(risks: Iterable[Risk]) -> str:
    """Return the last line of a refusal."""
    if any(risk.has_safe_remedy for risk in risks):
        return "Nothing was changed. Do not add --force, which would also turn off every other check."
    return "Nothing was changed. To continue anyway, add --force."


def _wrong_place(project: Project, contents: Contents, situation: Situation) -> Iterator[str]:
    if (name := situation.stored.project) not in ("", project.name):
        yield (
            f"these files were placed as the project {name}, but here it is named {project.name}, and would get "
            f"other networks and volumes: rename the directory, or add 'name: {name}' to the Compose file"
        )
    if situation.me not in hosts_in(contents.stored.placement):
        yield f"the placement does not name this host, {situation.me}, which would run no service"


def _lost_in_takeover(project: Project, situation: Situation) -> Iterator[str]:
    """A `weave.yaml` without a placement is the output of `compose-override`, which the user may have edited."""
    if not situation.stored.placement and (settings := listed(networks.dropped_settings(project, situation))):
        yield f"weave.yaml sets {settings}, and is about to be replaced: move that into your own Compose file"


def _lost_in_renaming(
    project: Project, contents: Contents, found: Sequence[Whereabouts], situation: Situation
) -> Iterator[str]:
    """Compose passes an anonymous volume only to a container of the same service."""
    for evidence in (evidence for evidence in found if evidence.service in contents.applied.here):
        identities = [storage.identity for storage in evidence.storage if storage.kind is Kind.ANONYMOUS]
        for name in evidence.former_names:
            for storage in (it for it in data.data_of(project, name, situation) if it.identity in identities):
                yield (
                    f"{evidence.service} may be {name} under a new name, but would not get its {storage}: to keep "
                    f"that, declare it as an external volume, and mount it at {storage.target}"
                )


def _moves(
    project: Project,
    contents: Contents,
    found: Sequence[Whereabouts],
    takings: Mapping[str, Taking],
    situation: Situation,
) -> Iterator[Risk]:
    named = hosts_in(contents.stored.placement)
    connected = [host.name for host in situation.hosts if host.is_connected]
    for evidence in found:
        hosts = frozenset(contents.applied.placement[evidence.service])
        taking = takings.get(evidence.service)
        claimants = frozenset(claim.host for claim in taking.rivals()) if taking else frozenset()
        if move := move_of(Change(evidence, hosts, situation.me, named, connected, claimants)):
            advice = [*_replacements(move), *advice_for(move, project.name)]
            is_namesake = False
            if taking and claimants and not move.is_duplicate:
                advice += advice_for_claims(evidence, taking, project.name, connected)
                is_namesake = is_other_project(taking, connected)
            yield Risk(str(move), advice, is_on_all_hosts=True, service=evidence.service, has_safe_remedy=is_namesake)


def _losses(project: Project, found: Sequence[Whereabouts], takings: Mapping[str, Taking]) -> Iterator[Risk]:
    for evidence in found:
        taking = takings.get(evidence.service)
        if taking and (lost := listed(taking.lost_storage())):
            text = f"{evidence.service} would run without its data, which has vanished from this host: {lost}"
            advice = () if taking.rivals() else list(advice_for_claims(evidence, taking, project.name, ()))
            yield Risk(text, advice, service=evidence.service)


def _replacements(move: Move) -> Iterator[str]:
    for name in filter(identity.is_replaced, sorted(move.sources)):
        yield f"The nickname {identity.nickname_of(name)} now belongs to another machine; {name} is the former one."


def _parted_volumes(project: Project, contents: Contents, situation: Situation) -> Iterator[Risk]:
    for volume, users in data.parted_volumes(project, contents.applied.placement, situation).items():
        if volume not in situation.stored.separate_volumes:
            text = f"{users} share the volume {volume}, but each host would have its own: place them together"
            yield Risk(text, is_on_all_hosts=True)


def _parted_paths(project: Project, contents: Contents, situation: Situation) -> Iterator[Risk]:
    placement = contents.applied.placement
    users: dict[str, list[str]] = {}
    for overlap in overlaps.parted_overlaps(project, placement, situation):
        if not overlaps.is_accepted(overlap, placement, situation):
            users.setdefault(overlap.shared, []).extend((overlap.writer, overlap.other))
    for path, names in users.items():
        text = f"{listed(names)} share the files in {path}, but each host would have its own: place them together"
        advice = "If no service writes there, add :ro to the mounts. If one does not need those files, mount less."
        yield Risk(text, [advice], is_on_all_hosts=True)


def _lacking_mounts(project: Project, contents: Contents, situation: Situation) -> Iterator[Risk]:
    placement = contents.applied.placement
    for name, text in needed_mounts.lacking_here(project, contents, situation):
        advice = f"Copy or mount the files here. If another host still has {name}, --send-to there also copies them."
        yield Risk(text, [advice], service=name)
    for name, text in needed_mounts.unchecked_elsewhere(project, placement, situation):
        advice = (
            "Repeat this command with --send-to HOST:DIRECTORY, which checks shares and copies read-only files. Or run "
            f"'docker compose stop {name}' here, and apply this placement there first."
        )
        yield Risk(text, [advice], service=name)
    yield from map(Risk, needed_mounts.shares_of_this_host(project, placement, situation))
