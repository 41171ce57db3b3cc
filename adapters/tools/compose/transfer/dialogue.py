"""The state machine of each host in a transfer, from the accepted offer on. It performs no I/O.

    source                                        target
                                  ◀── Ready ───   exclude the services, set files aside, create storage
    stop, copy, read again        ── Digests ─▶   unpack, sync, read again
                                  ◀─ Verified ─
    disable restarts, write files ── Switch ──▶   write files
    remove the containers         ◀─ Switched ─
    start its other services      ◀─ Finished ─   start

The rules, which hold after every step and so also after a power failure:

* No step of the source writes to its data.
* The target can start the services only after `Switch`, and the source sends that only once it no longer can.
* Up to `Switch`, a failure makes the source run the services again. From then on it never does, because it cannot know
  whether the target runs them. Repeating the command finishes the move.
* The target deletes only what this run has written, or has copied and verified.
* It lifts the exclusion only once its copy is gone, and not after it has lost contact with the source.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from enum import Enum

from adapters.shared.command_line import Failure
from adapters.tools.compose.data import Kind, is_volume
from adapters.tools.compose.plan import Plan
from adapters.tools.compose.steps import RemoveContainers, Step, WriteFiles
from adapters.tools.compose.transfer import steps
from adapters.tools.compose.transfer.acceptance import Action, Arrival, Slot
from adapters.tools.compose.transfer.checks import Side
from adapters.tools.compose.transfer.messages import (
    Aborted,
    Accept,
    Disconnected,
    Finished,
    Ready,
    Switch,
    Switched,
    Verified,
)
from adapters.tools.compose.transfer.offer import Departure
from adapters.tools.compose.transfer.steps import Expect, Send, TransferStep


class Event(Enum):
    """How a step has ended."""

    SUCCEEDED = "succeeded"
    FAILED = "failed"
    ABORTED = "the other host has sent Abort"
    DISCONNECTED = "disconnected"


class Status(Enum):
    """Where a host is heading, or how it has ended once no step remains."""

    MOVING = "moving"
    UNDOING = "undoing"
    SUSPENDED = "only another run can finish or undo the move"


@dataclass(frozen=True, slots=True)
class Transition:
    """A step, and what follows if it fails."""

    step: TransferStep
    undo: Sequence[TransferStep] | None = None
    """None if there is no way back."""
    undone_after: tuple[Event, ...] = (Event.FAILED, Event.ABORTED, Event.DISCONNECTED)


@dataclass(frozen=True, slots=True)
class State:
    """What a host has yet to do."""

    pending: tuple[Transition, ...]
    status: Status = Status.MOVING

    @property
    def step(self) -> TransferStep | None:
        """The step to execute now; None at the end."""
        return self.pending[0].step if self.pending else None

    def after(self, event: Event) -> State:
        """Return the state once the current step has ended."""
        current = self.pending[0]
        if event is Event.SUCCEEDED:
            return replace(self, pending=self.pending[1:])
        if current.undo is None or event not in current.undone_after:
            return State((), Status.SUSPENDED)
        undo = current.undo
        if event is Event.DISCONNECTED:
            undo = [step for step in undo if not isinstance(step, steps.LiftExclusion)]
        return State(_phase(undo), Status.UNDOING)

    def describe(self) -> tuple[str, ...]:
        """Return the steps that `--dry-run` prints."""
        return tuple(str(it.step) for it in self.pending if not isinstance(it.step, steps.Unlisted))


def event_of(error: Exception) -> Event:
    """Return the event for a step that has raised an error."""
    if isinstance(error, Aborted):
        return Event.ABORTED
    return Event.DISCONNECTED if isinstance(error, Disconnected) else Event.FAILED


def source_state(plan: Plan, departure: Departure, accept: Accept) -> State:
    """Return the initial state of the source. Raises: Failure."""
    record, storage, offer = departure.record, departure.storage, departure.offer
    if (accept.has_switched and not offer.is_released) or not set(accept.wanted) <= set(range(len(storage))):
        raise Failure("the target's response does not match the offer: install the same release on both hosts")
    checks, write_files, other_changes = _split(plan)
    finish = (*other_changes, steps.Unlock(), *plan.starts, Expect(Finished()), steps.DeleteRecord(record))
    if accept.has_switched:
        return State(_phase((*checks, steps.SaveRecord(record), write_files, *finish)))

    prepare = (*checks, Expect(Ready()), steps.SaveRecord(record))
    copy: tuple[TransferStep, ...] = (
        *departure.stops,
        steps.CheckStopped(record),
        steps.ReportKilled(record),
        *(steps.SendStorage(storage[index], offer.storage[index].size_bytes) for index in accept.wanted),
        steps.SendDigests(storage),
        Expect(Verified()),
        steps.DisableRestart(record),
        steps.CheckStopped(record),
    )
    # Until the files are written, `docker compose up` can still start the services.
    release = (write_files, steps.CheckStopped(record, may_be_removed=True))
    switch = (Send(Switch()), Expect(Switched()), *finish)
    if offer.is_released:
        return State(_phase((*prepare, *copy, *release, *switch)))
    resume = (steps.RestoreRestart(record), steps.ResumeServices(record), steps.DeleteRecord(record))
    return State(
        _phase(prepare, undo=())
        + _phase(copy, undo=resume)
        + _phase(release, undo=(steps.RestoreFiles(), *resume))
        + _phase(switch)
    )


def target_state(side: Side, arrival: Arrival, aside_suffix: str) -> State:
    """Return the initial state of the target."""
    checks, write_files, other_changes = _split(side.plan)
    finish = (*other_changes, steps.Unlock(), *side.plan.starts, Send(Finished()))
    if arrival.has_switched:
        return State(_phase((*checks, write_files, *finish)))

    undo: tuple[TransferStep, ...] = (steps.LiftExclusion(),)
    exclude = steps.ExcludeServices(arrival.services, None if arrival.is_excluded else arrival.exclusion)
    pending = _phase(checks, undo=()) + _phase((exclude, *_leftovers(side, arrival)), undo=undo)
    wanted = [arrival.slots[index] for index in arrival.wanted]
    mark, unmark_after_undo, unmark = _partial_copies(side, wanted)
    pending += _phase(mark, undo=undo)
    undo = (*unmark_after_undo, *undo)
    receive: list[TransferStep] = []
    for slot in wanted:
        if slot.action is Action.SET_ASIDE:
            pending += _set_aside(slot, aside_suffix, undo)
        kept = slot.before if slot.action is Action.FILL or not slot.is_replaceable else None
        claim = steps.CheckEmpty(slot.storage) if kept else steps.CreateStorage(slot.storage, slot.labels)
        pending += _phase([claim], undo=undo)
        # From here on, all files in it are ours.
        undo = (steps.DiscardStorage(slot.storage, kept), *undo)
        receive.append(steps.ReceiveStorage(slot.storage, kept.placeholders if kept else ()))
    verify = steps.VerifyStorage([slot.storage for slot in arrival.slots])
    pending += _phase((Send(Ready()), *receive, verify, *unmark), undo=undo)
    # A verified copy stays, unless the source says that it keeps the services.
    pending += tuple(Transition(step, undo, (Event.ABORTED,)) for step in (Send(Verified()), Expect(Switch())))
    return State(pending + _phase((*_placeholders(arrival), write_files, Send(Switched()), *finish)))


def _phase(sequence: Sequence[TransferStep], *, undo: Sequence[TransferStep] | None = None) -> tuple[Transition, ...]:
    return tuple(Transition(step, undo) for step in sequence)


def _split(plan: Plan) -> tuple[Sequence[Step], Step, Sequence[Step]]:
    """Return the checks of an ordinary run, the step that stores the placement, and the changes that follow it."""
    index = next(index for index, step in enumerate(plan.changes) if isinstance(step, WriteFiles))
    return plan.changes[:index], plan.changes[index], plan.changes[index + 1 :]


def _leftovers(side: Side, arrival: Arrival) -> Iterator[TransferStep]:
    """Remove the placeholders of an interrupted run, and the claim to have the current data of a returning service."""
    if placeholders := [container.name for container in side.containers_of(*arrival.services)]:
        yield RemoveContainers(placeholders)
    if side.record and set(side.record.services).intersection(arrival.services):
        yield steps.DeleteRecord(side.record)


def _partial_copies(side: Side, wanted: Sequence[Slot]) -> list[list[TransferStep]]:
    """Return the steps before read-only storage is filled, after that is undone, and after it is verified."""
    filled, before = [slot.storage.source for slot in wanted if slot.is_read_only], list(side.partial_copies)
    others = [source for source in before if source not in filled]
    return [[steps.SavePartialCopies(sources)] if filled else [] for sources in ([*others, *filled], before, others)]


def _set_aside(slot: Slot, suffix: str, undo: Sequence[TransferStep]) -> tuple[Transition, ...]:
    original = slot.storage
    if not is_volume(original):
        return _phase([steps.RenamePath(original, suffix)], undo=undo)
    copy = replace(original, kind=Kind.VOLUME, source=original.source + suffix)
    return (
        Transition(steps.CreateStorage(copy, {}), undo),
        Transition(steps.CopyVolume(original, copy), (steps.DiscardStorage(copy), *undo)),
        # If this fails, some of the files remain, so the exclusion must too.
        Transition(steps.DiscardStorage(original, None if slot.is_replaceable else slot.before)),
    )


def _placeholders(arrival: Arrival) -> Iterator[TransferStep]:
    if any(slot.storage.kind is Kind.ANONYMOUS for slot in arrival.slots):
        # Until the switch, `docker compose up` would remove a placeholder, and so detach such a volume.
        yield WriteFiles(arrival.exclusion, is_unfinished=True)
    for service in arrival.services:
        volumes = [
            replace(slot.storage, target=path)
            for slot in arrival.slots
            for name, path in slot.offered.mounts
            if name == service and is_volume(slot.storage)
        ]
        if volumes:
            yield steps.CreatePlaceholder(service, volumes)
