"""The rules of `weave compose-up --send-to`, with a fault at any step on either host.

The database appends to its storage at each start, so the model itself knows its current data. It never runs twice or on
anything else, and no files that a host had are lost. After a failure, it runs on the source, or repeating the command
finishes the move.
"""

import contextlib
import itertools
from collections import deque
from collections.abc import Mapping
from dataclasses import dataclass

import pytest
from hypothesis import Phase, given, settings
from hypothesis import strategies as st

from adapters.shared.command_line import Failure
from adapters.shared.docker.storage import HostPath, PathKind, Volume
from adapters.tools.compose.identity import translated
from adapters.tools.compose.plan import Request, plan_up, refuse_risks
from adapters.tools.compose.situation import Host, Image, Replica
from adapters.tools.compose.transfer import steps
from adapters.tools.compose.transfer.acceptance import plan_arrival
from adapters.tools.compose.transfer.checks import Side, without_risks_of
from adapters.tools.compose.transfer.dialogue import Event, State, Status, event_of, source_state, target_state
from adapters.tools.compose.transfer.executor import Executor
from adapters.tools.compose.transfer.messages import Abort, Accept, Settings
from adapters.tools.compose.transfer.offer import plan_departure
from tests.laws.compose_model import ANONYMOUS, NETWORK
from tests.laws.transfer_model import Line, ModelRunner, Records, TransferHost
from tests.unit.adapters.tools.compose.situations import situation

pytestmark = pytest.mark.system
SOURCES = ("shop_data", ANONYMOUS, "/srv/db", "/shop/app.sqlite")
FAULTS = ("kill", "power cut", "interrupt", "cut line", "full disk", "compose up", "corruption")
SOURCE, TARGET = 0, 1
READS = (steps.Expect, steps.ReceiveStorage, steps.VerifyStorage)
Faults = Mapping[int, tuple[str, int]]
"""By the number of steps that both hosts have executed: a fault, and the side that it strikes."""


@dataclass
class Process:
    """The command on one host."""

    host: TransferHost
    executor: Executor
    state: State
    is_source: bool

    def step(self) -> None:
        try:
            self.executor.execute(self.state.step)
            self.advance(Event.SUCCEEDED)
        except Failure as error:
            self.advance(event_of(error))

    def advance(self, event: Event) -> None:
        self.state = self.state.after(event)
        has_undone = self.state == State((), Status.UNDOING)
        if has_undone if self.is_source else event is not Event.SUCCEEDED:
            self.executor.channel.send(Abort("failed"))

    def can_step(self, other: Process) -> bool:
        line = self.executor.channel
        if isinstance(self.state.step, READS):
            return bool(line.incoming) or line.is_cut or other.state.step is None
        return self.state.step is not None


class World:
    """Two hosts. The database begins on `a`, under plain Compose."""

    def __init__(self, storage: str, *, is_placed: bool) -> None:
        self.storage, self.data, self.numbers = storage, b"", itertools.count(1)
        self.a, self.b = self.hosts = [self.new_host(name) for name in "ab"]
        self.a(("compose.yaml",), "up")
        for host in self.hosts if is_placed else ():
            self.place(host, self.a)

    def new_host(self, name: str) -> TransferHost:
        peer = f"7e:00:00:00:00:{next(self.numbers):02x}"
        return TransferHost(name, {"db": self.storage}, self._on_start, nickname=name, peer=peer)

    def other(self, host: TransferHost) -> TransferHost:
        return next(other for other in self.hosts if other is not host)

    def place(self, host: TransferHost, db_on: TransferHost) -> None:
        side = self._side(host, db_on)
        refuse_risks(side.plan, Request())
        ModelRunner(host, host, host, side.project, host.nickname).run(side.plan.steps)

    def compose_up(self, host: TransferHost) -> None:
        if host.contents is None:
            # Nothing keeps plain Compose from starting a new database on a host that has no part of a copy.
            if any(host.files.values()):
                host(("compose.yaml",), "up")
        elif not host.is_unfinished:
            host(("compose.yaml", "weave.yaml"), "up")
            if host.contents.services.get("db", {}).get("scale") == 0:
                host.by_service.pop("db", None)

    def send(self, source: TransferHost, faults: Faults, *, first: int = SOURCE) -> tuple[Status, int]:
        """Run the command; return how the source has ended, and the number of steps. Raises: Failure if refused."""
        target = self.other(source)
        sender, receiver = processes = self._connect(source, target)
        former_files = set(target.files.values()) - {b"", self.data}
        for count in itertools.count():
            if count in faults:
                self._inject(faults[count][0], processes[faults[count][1]], processes)
            ready = [it for it, other in ((sender, receiver), (receiver, sender)) if it.can_step(other)]
            if not ready:
                break
            ready[-first].step()
            assert any(self.data in host.files.values() for host in self.hosts), "the current data is lost"
            assert former_files <= set(target.files.values()), "the target has lost files"
        assert (sender.state.step, receiver.state.step) == (None, None), "the hosts wait for each other"
        source.is_full = target.is_full = False
        return sender.state.status, count

    def move(self, source: TransferHost, *attempts: Faults, first: int = SOURCE, meddles: bool = True) -> None:
        """Repeat the command until it succeeds, which it must once the faults have ended."""
        target = self.other(source)
        for faults in (*attempts, {}):
            status, _ = self.send(source, faults, first=first)
            if status is Status.MOVING:
                break
            assert faults, "the move cannot be finished"
            if status is Status.UNDOING and source.record is None:
                assert source.runs_db
                assert source.details().policy == "always"
            if meddles:
                self._meddle(source, target)
        assert (source.by_service, source.record, target.runs_db) == ({}, None, True)
        for host in self.hosts:
            self.place(host, target)
        with pytest.raises(Failure, match="moves no data"):
            self.send(source, {})

    def _meddle(self, source: TransferHost, target: TransferHost) -> None:
        for host in (source, target):
            host.reboot()
            self.compose_up(host)
        with contextlib.suppress(Failure):
            self.place(target, target)
        if not target.runs_db:
            with pytest.raises(Failure):
                self.send(target, {})

    def _inject(self, fault: str, process: Process, processes: list[Process]) -> None:
        host, incoming = process.host, process.executor.channel.incoming
        if fault in ("kill", "power cut") and process.state.step is not None:
            process.state = State((), Status.SUSPENDED)
        if fault in ("cut line", "power cut"):
            for line in (each.executor.channel for each in processes):
                line.is_cut = True
                # The end of what was sent is lost.
                for _ in range(min(2, len(line.incoming))):
                    line.incoming.pop()
        if fault == "power cut":
            host.reboot()
        elif fault == "interrupt" and process.state.step is not None and process.state.status is Status.MOVING:
            process.advance(Event.FAILED)
        elif fault == "full disk":
            host.is_full = True
        elif fault == "compose up":
            self.compose_up(host)
        elif fault == "corruption" and incoming and isinstance(incoming[0], bytes):
            incoming[0] = b"?"

    def _on_start(self, host: TransferHost, service: str) -> None:
        storage = host.by_service[service].storage
        assert not self.other(host).runs_db, "the database runs on both hosts"
        assert host.files.get(storage, b"") == self.data, "the database starts without its current data"
        self.data = host.files[storage] = self.data + b"row"
        host.details().starts += 1

    def _connect(self, source: TransferHost, target: TransferHost) -> list[Process]:
        sides = [self._side(host, target) for host in (source, target)]
        departure = plan_departure(sides[SOURCE], source, "the command")
        arrival = plan_arrival(sides[TARGET], target, departure.offer, Settings(), sets_aside=True)
        for side in sides:
            refuse_risks(without_risks_of(side.plan, ["db"]), Request())
        states = (
            source_state(sides[SOURCE].plan, departure, Accept(arrival.wanted, arrival.has_switched)),
            target_state(sides[TARGET], arrival, f".old-{next(self.numbers)}"),
        )
        there, back, processes = deque(), deque(), []
        lines = Line(target.name, back, there), Line(source.name, there, back)
        for host, side, state, line in zip((source, target), sides, states, lines, strict=True):
            runner = ModelRunner(host, host, host, side.project, host.nickname)
            executor = Executor(runner, line, host, host, Records(host), side.situation.directories, lambda: None)
            processes.append(Process(host, executor, state, is_source=host is source))
        return processes

    def _side(self, host: TransferHost, db_on: TransferHost) -> Side:
        other, project, path = self.other(host), host.project, self.storage
        members = [Host(it.nickname, is_connected=True, peer=it.peer) for it in (host, other)]
        replica = Replica(other.nickname, "shop-db-1", "ready" if other.runs_db else "stopped", peer=other.peer)
        kind = PathKind.FILE if "sqlite" in path and path in host.files else PathKind.DIRECTORY
        surveyed = situation(
            me=host.nickname,
            hosts=members,
            replicas={service: [replica] for service in other.by_service},
            stored=host.stored,
            applied=host.contents and host.contents.applied,
            containers=host.containers(),
            networks={NETWORK: host.network} if host.network else {},
            volumes={name: Volume(name) for name in host.volumes},
            images={"db": Image("image")},
            paths={path: HostPath(path, kind, has_files=bool(host.files.get(path)))},
        )
        known = translated(project, surveyed)
        plan = plan_up(project, known, Request([f"{db_on.nickname}=db", f"{self.other(db_on).nickname}="]))
        return Side(project, known, plan, members[1], host.record, host.containers(), (), "x86_64")


def check_each_step(storage: str, fault: str, *, returns: bool, first: int) -> None:
    def prepared() -> tuple[World, TransferHost]:
        world = World(storage, is_placed=returns)
        if returns:
            world.move(world.a)
        return world, world.b if returns else world.a

    world, source = prepared()
    _, step_count = world.send(source, {}, first=first)
    for step, side in itertools.product(range(step_count), (SOURCE, TARGET)):
        world, source = prepared()
        world.move(source, {step: (fault, side)}, first=first)


@pytest.mark.parametrize("fault", ["power cut", "compose up", "corruption"])
def test_a_first_move_survives_a_fault_at_each_step(fault: str) -> None:
    check_each_step(ANONYMOUS, fault, returns=False, first=TARGET)


def test_compose_cannot_detach_a_received_anonymous_volume() -> None:
    check_each_step(ANONYMOUS, "compose up", returns=True, first=SOURCE)


@pytest.mark.nightly("slow moves of data, with faults")
@pytest.mark.parametrize("storage", SOURCES)
def test_all_kinds_of_moves_survive_a_fault_at_each_step(storage: str) -> None:
    for fault, returns, first in itertools.product(FAULTS, (False, True), (SOURCE, TARGET)):
        check_each_step(storage, fault, returns=returns, first=first)


any_side = st.sampled_from((SOURCE, TARGET))
any_faults = st.dictionaries(st.integers(0, 40), st.tuples(st.sampled_from(FAULTS), any_side), min_size=1, max_size=3)
any_change = st.sampled_from(("", "rename the source", "rename the target", "replace the target"))
any_moves = st.lists(st.tuples(any_change, st.lists(any_faults, max_size=3), any_side, st.booleans()), max_size=4)


def check_histories(count: int) -> None:
    # Shrinking takes minutes, and a history is short enough to read as it is.
    @settings(max_examples=count, phases=[Phase.generate])
    @given(st.sampled_from(SOURCES), st.booleans(), any_moves)
    def check(storage: str, is_placed: bool, moves: list) -> None:
        world = World(storage, is_placed=is_placed)
        source = world.a
        for change, attempts, first, meddles in moves:
            if change == "replace the target":
                world.hosts = [source, world.new_host(world.other(source).nickname)]
            elif change:
                (source if change == "rename the source" else world.other(source)).nickname += "x"
            world.move(source, *attempts, first=first, meddles=meddles)
            source = world.other(source)

    check()


def test_a_sample_of_histories_with_repeated_faults_keeps_the_data() -> None:
    check_histories(10)


@pytest.mark.nightly("slow moves of data, with faults")
def test_all_kinds_of_histories_with_repeated_faults_keep_the_data() -> None:
    check_histories(300)
