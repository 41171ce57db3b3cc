"""Runs a simulation scenario and records its events in a `RunLog`, for reports.

The recorder sits between the simulated world and its invariant checks and forwards every event, so a violation is the
last entry that it records. It keeps all of the scenario's steps, agent starts, crashes and partitions, but only the
newest messages, disk writes and kernel operations. Runs without a report have no recorder, and no overhead.
"""

from collections import deque
from collections.abc import Iterable, Sequence
from operator import attrgetter

from core.config import Recovered
from core.effects import Answer, Effect, EmitLog, Hangup, Ok, Persist, Refusal, Send
from core.events import (
    AttachRequested,
    CommandReceived,
    ContainerGone,
    DetachRequested,
    Event,
    LinkDown,
    Persisted,
    PersistFailed,
    Received,
)
from core.kernel.objects import Op, OpResult
from core.protocol.messages import Message
from core.replica import Replica
from core.types import LinkId, RequestId, Ticket
from crdt.fact import Delta
from sim.action import Action, ActionCategory
from sim.report.outages import OutageObserver
from sim.report.run_log import (
    Asked,
    Began,
    ContainerEnded,
    DeliveryStatus,
    Ended,
    LogEntry,
    Logged,
    Operated,
    PathsCut,
    Performed,
    RunLog,
    Sent,
    Wrote,
)
from sim.run import MakeReplica, Report, Run, checked
from sim.scenario import Scenario
from sim.world.host import Host

RECENT_MAX = 200_000
"""Limit on messages, writes, requests and operations: about an hour of five busy hosts, or 100 MB."""
PATHS_HOSTS_MAX = 64
"""With more hosts, comparing all paths after each action would be too slow."""


def record_run(scenario: Scenario, make: MakeReplica = Replica, *, profile: str = "") -> RunLog:
    """Run a scenario and return its log. With a profile, the actions are generated from its seed."""
    run = Run(checked(scenario, profile), make, profile=profile)
    recorder = RunRecorder(run)
    return recorder.log(run.play())


class RunRecorder:
    """Records the events of one run."""

    def __init__(self, run: Run) -> None:
        self._world = run.world
        self._inner = run.checks
        self._walls = dict.fromkeys(run.scenario.walls)
        self._faults_end_us = run.scenario.until_ms * 1000
        self._retained: list[LogEntry] = []
        self._recent: deque[LogEntry] = deque(maxlen=RECENT_MAX)
        self._recent_count = 0
        self._cuts: tuple[tuple[int, int], ...] = ()
        self._writes: dict[tuple[int, Ticket], tuple[int, tuple[Delta, ...]]] = {}
        self._requests: dict[
            tuple[int, RequestId], tuple[int, CommandReceived | AttachRequested | DetachRequested]
        ] = {}
        # Messages in flight, by receiving end: the time, the sender, the message, and whether the path was down.
        self._in_flight: dict[tuple[int, LinkId], list[tuple[int, int, Message, bool]]] = {}
        self._expectations = run.expectations
        self._outages = OutageObserver(run.simulation)
        run.on_probe = self._outages.sample
        run.world.watcher = self
        run.simulation.on_applied = self.performed

    def log(self, report: Report) -> RunLog:
        """Return the log. Unfinished messages, writes and requests are recorded as such."""
        now_us = self._world.now_us
        for host, link in tuple(self._in_flight):
            is_up = link in self._world.hosts[host].links
            self._lose_messages(host, link, DeliveryStatus.UNDER_WAY if is_up else DeliveryStatus.LOST)
        for host, ticket in tuple(self._writes):
            self._end_write(host, ticket, DeliveryStatus.UNDER_WAY)
        for host, request in tuple(self._requests):
            self._end_request(host, request, None)
        faults_end_us = min(self._faults_end_us, now_us)
        if self._cuts and faults_end_us < now_us:
            self._retained.append(PathsCut(faults_end_us, ()))
        # After convergence, a run only checks that nothing happens any more.
        end_us = now_us if report.violation else min(now_us, faults_end_us + report.converged_ms * 1000)
        entries = sorted([*self._retained, *self._recent], key=attrgetter("at_us"))
        shown = tuple(entry for entry in entries if entry.at_us <= end_us)
        left_out, outages = self._recent_count - len(self._recent), self._outages.until(end_us)
        return RunLog(report, shown, left_out, faults_end_us, end_us, outages, tuple(self._expectations))

    def performed(self, action: Action) -> None:
        """Record an action, and its effect on connectivity."""
        self._retained.append(Performed(self._now_us, action))
        if action.tone is not ActionCategory.USE:
            self._outages.sample()
        cuts = self._cuts_now()
        if cuts != self._cuts:
            self._cuts = cuts
            self._retained.append(PathsCut(self._now_us, cuts))

    # The `Watcher` interface.

    def started(self, host: Host, recovered: Recovered) -> None:
        """Record the start of an agent."""
        self._retained.append(Began(self._now_us, host.index))
        self._inner.started(host, recovered)

    def crashed(self, host: Host) -> None:
        """Record the crash of an agent, and end everything that it had in progress."""
        self._retained.append(Ended(self._now_us, host.index, host.is_powered_off))
        for index, link in tuple(self._in_flight):
            if index == host.index:
                self._lose_messages(index, link, DeliveryStatus.LOST)
        for index, ticket in tuple(self._writes):
            if index == host.index:
                self._end_write(index, ticket, DeliveryStatus.LOST)
        for index, request in tuple(self._requests):
            if index == host.index:
                self._end_request(index, request, None)
        self._inner.crashed(host)

    def applied(self, host: Host, event: Event, effects: Sequence[Effect]) -> None:
        """Record an event and its effects."""
        match event:
            case Received(link, message):
                self._arrive(host, link, message)
            case LinkDown(link, _):
                self._lose_messages(host.index, link, DeliveryStatus.LOST)
            case Persisted(ticket):
                for index, earlier in tuple(self._writes):
                    if index == host.index and earlier <= ticket:
                        self._end_write(index, earlier, DeliveryStatus.ARRIVED)
            case PersistFailed(ticket, _):
                self._end_write(host.index, ticket, DeliveryStatus.FAILED)
            case CommandReceived(request) | AttachRequested(request) | DetachRequested(request):
                self._requests[host.index, request] = (self._now_us, event)
            case ContainerGone():
                self._record(ContainerEnded(self._now_us, host.index, event))
            case _:
                pass
        self._decided(host, effects)
        self._inner.applied(host, event, effects)

    def operated(self, host: Host, op: Op, result: OpResult) -> None:
        """Record a kernel operation."""
        self._record(Operated(self._now_us, host.index, op, result))
        self._inner.operated(host, op, result)

    def sent(self, host: Host, message: Message) -> None:
        """Forward to the checks. `applied` has recorded the message with its link."""
        self._inner.sent(host, message)

    def answered(self, host: Host, answer: Answer) -> None:
        """Forward to the checks. `applied` has recorded the response."""
        self._inner.answered(host, answer)

    def persisted(self, host: Host, effect: Persist) -> None:
        """Forward to the checks. `applied` records the completion when the agent is notified."""
        self._inner.persisted(host, effect)

    def stepped(self, host: Host) -> None:
        """Forward to the checks."""
        self._inner.stepped(host)

    # Helpers.

    @property
    def _now_us(self) -> int:
        return self._world.now_us

    def _decided(self, host: Host, effects: Iterable[Effect]) -> None:
        for effect in effects:
            match effect:
                case Send(link, message):
                    self._send(host, link, message)
                case Hangup(link, _):
                    self._lose_messages(host.index, link, DeliveryStatus.LOST)
                case Persist(ticket, deltas):
                    own = tuple(delta for delta in deltas if delta.origin.peer == host.config.peer and delta.facts)
                    if own:
                        self._writes[host.index, ticket] = (self._now_us, own)
                case Answer(request, reply):
                    self._end_request(host.index, request, reply)
                case EmitLog(level, text):
                    self._record(Logged(self._now_us, host.index, level, text))
                case _:
                    pass

    def _send(self, host: Host, link: LinkId, message: Message) -> None:
        entry = host.links.get(link)
        if entry is None:
            return
        far = entry[0].far_end(host.index)
        was_cut = not self._world.network.passes(host.index, far.host)
        queue = self._in_flight.setdefault((far.host, far.link), [])
        queue.append((self._now_us, host.index, message, was_cut))

    def _arrive(self, host: Host, link: LinkId, message: Message) -> None:
        """Mark a message as delivered. Connections preserve order, so any earlier ones were lost."""
        queue = self._in_flight.get((host.index, link), [])
        for position, (_, _, sent, _) in enumerate(queue):
            if sent is message or sent == message:
                self._end_messages(host.index, queue[:position], DeliveryStatus.LOST)
                self._end_messages(host.index, queue[position : position + 1], DeliveryStatus.ARRIVED)
                del queue[: position + 1]
                return

    def _lose_messages(self, host: int, link: LinkId, fate: DeliveryStatus) -> None:
        self._end_messages(host, self._in_flight.pop((host, link), []), fate)

    def _end_messages(self, target: int, ended: list[tuple[int, int, Message, bool]], fate: DeliveryStatus) -> None:
        for at_us, source, message, was_cut in ended:
            self._record(Sent(at_us, source, target, message, self._now_us, fate, was_cut))

    def _end_write(self, host: int, ticket: Ticket, fate: DeliveryStatus) -> None:
        entry = self._writes.pop((host, ticket), None)
        if entry is not None:
            at_us, deltas = entry
            for delta in deltas:
                self._record(Wrote(at_us, host, delta.origin, delta.facts, self._now_us, fate))

    def _end_request(self, host: int, request: RequestId, reply: Ok | Refusal | None) -> None:
        entry = self._requests.pop((host, request), None)
        if entry is not None:
            at_us, question = entry
            self._record(Asked(at_us, host, question, self._now_us, reply))

    def _record(self, entry: LogEntry) -> None:
        self._recent_count += 1
        self._recent.append(entry)

    def _cuts_now(self) -> tuple[tuple[int, int], ...]:
        """Return the paths that are down, excluding those that the topology never had."""
        count = len(self._world.hosts)
        if count > PATHS_HOSTS_MAX:
            return ()
        return tuple(
            (source, target)
            for source in range(count)
            for target in range(count)
            if source != target
            and (source, target) not in self._walls
            and not self._world.network.passes(source, target)
        )
