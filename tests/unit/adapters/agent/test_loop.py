"""Tests the agent's event loop: it handles one event at a time, runs side effects in order, and exits on a bug."""

import asyncio
import io
import random
import threading
from pathlib import Path

import pytest

from adapters.agent import main
from adapters.agent.loop import Loop
from adapters.agent.part import AgentPart
from adapters.agent.storage.history import History
from adapters.agent.storage.journal import Journal
from adapters.agent.storage.journal_file import JournalFile
from adapters.agent.watchers.underlay_watch import PeriodicJob
from adapters.shared.clock import now
from adapters.shared.jobs import keep_running
from adapters.shared.log import Log
from core.config import Config, SeedMode
from core.effects import (
    Announce,
    Answer,
    Dial,
    DumpKernel,
    Effect,
    EmitLog,
    Execute,
    Hangup,
    Ok,
    Persist,
    Refusal,
    Send,
    SetTimer,
)
from core.events import (
    Allocate,
    DialFailed,
    Event,
    KernelChanged,
    KernelDumped,
    LinkDown,
    LinkUp,
    OpsDone,
    Persisted,
    PersistFailed,
    Received,
    Started,
    TimerFired,
)
from core.health.problems import Problem
from core.ipam.address_range import universe_of
from core.kernel.objects import Done, Identity, Op, Refused, RetryLater, Verb
from core.log_level import LogLevel
from core.protocol.messages import Heartbeat
from core.replica import Replica
from core.types import Instant, PeerName, RequestId, ShortId, Ticket
from crdt.fact import Change, Origin
from crdt.store import Store
from tests.support.problems import problem_text
from tests.unit.adapters.agent.loop_harness import (
    BRIDGE,
    LOOPBACK,
    ME,
    Driver,
    LoopHarness,
    Script,
    ScriptedReplica,
    loop_harness,
    run,
)
from tests.unit.adapters.agent.mesh.greeting import connect_and_handshake

OPS = (Op(Verb.CREATE, BRIDGE), Op(Verb.CREATE, Identity(ShortId(7))))


def test_effects_are_executed_in_order(tmp_path: Path) -> None:
    async def test() -> None:
        effects: list[Effect] = [
            EmitLog(LogLevel.INFO, "one"),
            Answer(RequestId(1), Ok("two")),
            EmitLog(LogLevel.WARNING, "three"),
            Answer(RequestId(2), Refusal("four")),
        ]
        async with loop_harness(tmp_path, {Started: effects}) as (harness, _):
            harness.start()
            assert harness.outputs == [(LogLevel.INFO, "one"), Ok("two"), (LogLevel.WARNING, "three"), Refusal("four")]

    run(test)


def test_events_reported_before_the_start_are_queued(tmp_path: Path) -> None:
    async def test() -> None:
        async with loop_harness(tmp_path, {}) as (harness, replica):
            harness.loop.report(KernelChanged())
            harness.loop.report(TimerFired("x"))
            assert replica.events == []
            harness.start()
            assert replica.events == [Started(), KernelChanged(), TimerFired("x")]

    run(test)


def test_an_event_caused_by_an_effect_comes_after_all_effects(tmp_path: Path) -> None:
    async def test() -> None:
        replica = ScriptedReplica(
            {
                Started: [EmitLog(LogLevel.INFO, "first"), EmitLog(LogLevel.INFO, "second")],
                KernelChanged: [EmitLog(LogLevel.INFO, "x")],
            }
        )
        harness = LoopHarness(tmp_path)
        write_log = harness._write_log

        def echo(level: LogLevel, text: str) -> None:
            write_log(level, text)
            if text == "first":
                harness.loop.report(KernelChanged())

        harness._write_log = echo
        harness.begin(replica)
        harness.start()
        assert [text for _, text in harness.outputs] == ["first", "second", "x"]  # type: ignore[misc]
        await harness.close()

    run(test)


def test_events_carry_monotonic_and_wall_clock_time(tmp_path: Path) -> None:
    async def test() -> None:
        async with loop_harness(tmp_path, {}) as (harness, replica):
            before = now()
            harness.start()
            after = now()
            assert before.mono_ms <= replica.at[0].mono_ms <= after.mono_ms
            assert before.wall_ms <= replica.at[0].wall_ms <= after.wall_ms

    run(test)


def test_commits_are_reported_in_order_and_are_on_disk(tmp_path: Path) -> None:
    async def test() -> None:
        store, me = Store(), Origin(ME, 7)
        first = store.write(me, [Change("a", "k", b"1")])
        store.write(me, [Change("b", "k", b"2")])
        late = store.write(me, [Change("c", "k", b"3")])
        effects: list[Effect] = [
            Persist(Ticket(1), (first,), (), sync=True),
            Persist(Ticket(2), (late,), (), sync=True),
            Persist(Ticket(3), (), (), sync=False),
        ]
        async with loop_harness(tmp_path, {Started: effects}) as (harness, replica):
            harness.start()
            assert replica.events == [Started()], "nothing is confirmed before it is on disk"
            await replica.until(lambda: len(replica.events) == 4)
            assert replica.events[1] == Persisted(Ticket(1))
            assert isinstance(replica.events[2], PersistFailed)
            assert "are missing" in replica.events[2].reason
            assert replica.events[3] == Persisted(Ticket(3))
        journal, recovered = Journal.open(tmp_path / "journal.db", ME, post=print)
        assert recovered.streams == (first,)
        journal.close()

    run(test)


def test_timers_fire_once_never_early_and_can_be_replaced_or_cancelled(tmp_path: Path) -> None:
    async def test() -> None:
        start = now().mono_ms
        effects: list[Effect] = [
            SetTimer("cancelled", start + 1),
            SetTimer("replaced", start + 1),
            SetTimer("cancelled", None),
            SetTimer("never set", None),
            SetTimer("replaced", start + 30),
            SetTimer("past", start - 1_000),
            SetTimer("last", start + 40),
        ]
        async with loop_harness(tmp_path, {Started: effects}) as (harness, replica):
            harness.start()
            assert replica.events == [Started()], "an overdue timer also fires as a separate event"
            await replica.until(lambda: TimerFired("last") in replica.events)
            assert replica.events[1:] == [TimerFired("past"), TimerFired("replaced"), TimerFired("last")]
            assert replica.at[2].mono_ms >= start + 30
            assert replica.at[3].mono_ms >= start + 40

    run(test)


def test_timer_can_be_rearmed_by_its_own_event(tmp_path: Path) -> None:
    async def test() -> None:
        script: Script = {Started: [SetTimer("x", 0)], TimerFired: [SetTimer("x", 0)]}
        async with loop_harness(tmp_path, script) as (harness, replica):
            harness.start()
            await replica.next(TimerFired, 2)

    run(test)


def test_kernel_operations_run_in_order_on_one_dedicated_thread(tmp_path: Path) -> None:
    async def test() -> None:
        announcement = Announce("c1", "ethwe", ME, ("10.32.0.1/12",))
        async with loop_harness(tmp_path, {Started: [DumpKernel(), Execute(OPS), announcement, DumpKernel()]}) as (
            harness,
            replica,
        ):
            harness.start()
            await replica.until(lambda: len(replica.events) == 4)
            assert replica.events[1:] == [
                KernelDumped(()),
                OpsDone(((OPS[0], Done()), (OPS[1], RetryLater(100, "busy")))),
                KernelDumped((BRIDGE, Identity(ShortId(7)))),
            ]
            assert harness.driver.announced == (ME, ("10.32.0.1/12",))
            assert len(harness.driver.threads) == 1
            assert threading.get_ident() not in harness.driver.threads
        assert harness.driver.is_closed

    run(test)


def test_run_on_kernel_thread_waits_for_earlier_operations(tmp_path: Path) -> None:
    async def test() -> None:
        async with loop_harness(tmp_path, {Started: [Execute(OPS)]}) as (harness, _):
            harness.start()
            count = await harness.loop.run_on_kernel_thread(lambda: (threading.get_ident(), len(harness.driver.done)))
            assert count == (next(iter(harness.driver.threads)), len(OPS))

    run(test)


def test_dial_send_and_hangup_effects_drive_the_transport(tmp_path: Path) -> None:
    async def test() -> None:
        replica = ScriptedReplica({})
        harness = LoopHarness(tmp_path, replica)
        await harness.transport.start()
        target = f"{LOOPBACK}:{harness.transport.port}"
        replica._script[Started] = [Dial(target), Dial("host:x")]
        harness.start()
        await replica.next(LinkUp, 2)
        assert (await replica.next(DialFailed)).target == "host:x"
        (out_link,) = [event.link for event in replica.all(LinkUp) if event.outbound]
        (in_link,) = [event.link for event in replica.all(LinkUp) if not event.outbound]
        replica._script[KernelChanged] = [Send(out_link, Heartbeat()), Hangup(out_link, "done")]
        harness.loop.report(KernelChanged())
        assert await replica.next(Received) == Received(in_link, Heartbeat())
        assert await replica.next(LinkDown) == LinkDown(in_link, "EOF")
        assert (LogLevel.INFO, f"link {out_link}: closing the connection: done") in harness.outputs
        await harness.close()
        assert len(replica.all(LinkDown)) == 1

    run(test)


class BuggyReplica(ScriptedReplica):
    """A replica with a bug."""

    def apply(self, event: Event, at: Instant) -> list[Effect]:
        assert not isinstance(event, KernelChanged), "a bug in the replica"
        return super().apply(event, at)


def test_replica_exception_stops_the_loop(tmp_path: Path) -> None:
    async def test() -> None:
        replica = BuggyReplica({Started: [SetTimer("x", 0)]})
        harness = LoopHarness(tmp_path, replica)
        harness.start()
        harness.loop.report(KernelChanged())
        harness.loop.report(TimerFired("y"))
        with pytest.raises(AssertionError, match="a bug in the replica"):
            await harness.loop.run()
        assert replica.events == [Started()], "no further events are handled"
        await harness.close()

    run(test)


def test_kernel_driver_exception_stops_the_loop(tmp_path: Path) -> None:
    async def test() -> None:
        async with loop_harness(tmp_path, {Started: [Execute(OPS)]}) as (harness, replica):
            harness.driver.is_broken = True
            harness.start()
            with pytest.raises(AssertionError, match="a bug in the driver"):
                await harness.loop.run()
            assert not replica.all(OpsDone)

    run(test)


def test_journal_exception_stops_the_loop(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def test() -> None:
        def broken(*_: object) -> None:
            raise AssertionError("a bug in the journal")

        monkeypatch.setattr(JournalFile, "commit", broken)
        async with loop_harness(tmp_path, {Started: [Persist(Ticket(1), (), (), sync=True)]}) as (harness, _):
            harness.start()
            with pytest.raises(AssertionError, match="a bug in the journal"):
                await harness.loop.run()

    run(test)


def test_message_decoder_exception_stops_the_loop(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def test() -> None:
        def broken(_: object) -> None:
            raise AssertionError("a bug in the codec")

        monkeypatch.setattr("adapters.agent.mesh.framing.decode", broken)
        async with loop_harness(tmp_path, {}) as (harness, _):
            await harness.transport.start()
            harness.start()
            _, writer = await connect_and_handshake(harness.transport.port)
            writer.write(b"\0\0\0\1x")
            with pytest.raises(AssertionError, match="a bug in the codec"):
                await harness.loop.run()
            writer.close()

    run(test)


def test_os_error_in_asyncio_is_logged_and_does_not_stop_the_loop(tmp_path: Path) -> None:
    async def test() -> None:
        async with loop_harness(tmp_path, {}) as (harness, replica):
            context = {
                "message": "socket.accept() out of system resource",
                "exception": OSError(24, "Too many open files"),
            }
            asyncio.get_running_loop().call_exception_handler(context)
            assert harness.outputs == [
                (LogLevel.WARNING, "socket.accept() out of system resource: [Errno 24] Too many open files")
            ]
            harness.start()
            assert replica.events == [Started()]
            harness.loop.stop()
            await harness.loop.run()

    run(test)


@pytest.mark.parametrize("error", [AttributeError("odd"), AssertionError("odd"), RecursionError("odd")])
def test_failed_job_raises_an_alarm_and_does_not_stop_the_loop(tmp_path: Path, error: Exception) -> None:
    async def test() -> None:
        def check() -> str:
            raise error

        async with loop_harness(tmp_path, {}) as (harness, _):
            harness.start()
            job = PeriodicJob("the check", Problem.FIREWALL, check, 1, harness._write_log)
            running = asyncio.create_task(keep_running(job.job, job.run))
            while not problem_text(harness.loop.job_failures):
                await asyncio.sleep(0.001)
            assert problem_text(harness.loop.job_failures).startswith("the check failed unexpectedly")
            running.cancel()
            harness.loop.stop()
            await harness.loop.run()

    run(test)


def test_agent_restarts_a_failed_component(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("adapters.shared.jobs.RETRY_MIN_S", 0.001)

    async def test() -> None:
        async with loop_harness(tmp_path, {}) as (harness, _):
            errors = [AttributeError("odd")]

            class Watch(AgentPart):
                async def run(self) -> None:
                    if errors:
                        raise errors.pop()
                    harness.loop.stop()

            await main._run((Watch(),), harness.loop, Log(None, io.StringIO()), host(1), print)
            assert problem_text(harness.loop.job_failures).startswith("Watch failed unexpectedly")

    run(test)


def test_exception_in_a_callback_does_not_stop_the_loop(tmp_path: Path) -> None:
    async def test() -> None:
        async with loop_harness(tmp_path, {}) as (harness, _):
            asyncio.get_running_loop().call_soon({}.pop, "missing")
            await asyncio.sleep(0)
            assert "KeyError" in problem_text(harness.loop.job_failures)
            harness.loop.stop()
            await harness.loop.run()

    run(test)


@pytest.mark.parametrize("is_in_group", [False, True])
def test_bug_in_core_stops_the_loop_even_if_a_job_hits_it(tmp_path: Path, is_in_group: bool) -> None:
    async def test() -> None:
        harness = LoopHarness(tmp_path)
        replica = Replica(host(1), harness.recovered, random.Random(1))
        harness.begin(replica)
        del replica.mesh

        async def read() -> None:
            replica.describe(now())

        async def read_in_group() -> None:
            async with asyncio.TaskGroup() as group:
                group.create_task(read())

        running = asyncio.create_task(keep_running("a job", read_in_group if is_in_group else read))
        with pytest.raises(ExceptionGroup if is_in_group else AttributeError):
            await harness.loop.run()
        running.cancel()
        await harness.close()

    run(test)


def test_input_that_a_parser_in_core_rejects_does_not_stop_the_loop(tmp_path: Path) -> None:
    async def test() -> None:
        async def parse() -> None:
            universe_of("no range")

        async with loop_harness(tmp_path, {}) as (harness, _):
            running = asyncio.create_task(keep_running("a job", parse))
            await asyncio.sleep(0)
            assert "a job failed" in problem_text(harness.loop.job_failures)
            running.cancel()
            harness.loop.stop()
            await harness.loop.run()

    run(test)


def test_unexpected_exception_in_the_driver_fails_only_its_operation(tmp_path: Path) -> None:
    async def test() -> None:
        async with loop_harness(tmp_path, {Started: [Execute(OPS[:1]), DumpKernel()]}) as (harness, replica):
            harness.driver.execute = harness.driver.catch_up = lambda *_: "a statement".items()
            harness.start()
            ((_, result),) = (await replica.next(OpsDone)).results
            assert isinstance(result, Refused)
            await replica.next(KernelDumped)
            await harness.loop.run_on_kernel_thread(int)
            alarm = problem_text(harness.loop.job_failures)
            assert "a kernel operation failed" in alarm
            assert "deferred kernel work failed" in alarm

    run(test)


def test_exception_in_the_history_does_not_stop_the_journal(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def test() -> None:
        monkeypatch.setattr(History, "append", lambda *_: {}["odd"])
        post = asyncio.get_running_loop().call_soon_threadsafe
        journal, _ = Journal.open(tmp_path / "journal.db", ME, post=post, history_size_max=2**24)
        replica = ScriptedReplica({Started: [Persist(Ticket(1), (), (), sync=True)]})
        loop = Loop(replica, journal, Driver(), log=lambda *_: None)
        loop.begin(())
        while not problem_text(loop.job_failures):
            await asyncio.sleep(0.01)
        replica._script[KernelChanged] = [Persist(Ticket(2), (), (), sync=True)]
        loop.report(KernelChanged())
        assert await replica.next(Persisted, 2) == Persisted(Ticket(2))
        loop.close()

    run(test)


def host(number: int, **more: object) -> Config:
    names = tuple(PeerName(f"7e:00:00:00:00:0{index}") for index in (1, 2))
    return Config(
        peer=names[number - 1],
        nickname=f"h{number}",
        universe=universe_of("10.32.0.0/24"),
        seed=SeedMode("seed", names),
        discovery=False,
        datapath=False,
        **more,  # type: ignore[arg-type]
    )


async def start_host(path: Path, config: Config, *, seed: int) -> LoopHarness:
    """Start a host with a real replica, from the state in its journal."""
    harness = LoopHarness(path, peer=config.peer)
    harness.begin(Replica(config, harness.recovered, random.Random(seed)))
    await harness.transport.start()
    harness.start()
    return harness


def test_two_hosts_allocate_distinct_addresses_that_survive_a_restart(tmp_path: Path) -> None:
    async def test() -> None:
        host_a = await start_host(tmp_path / "1", host(1), seed=1)
        host_b = await start_host(tmp_path / "2", host(2, targets=(f"{LOOPBACK}:{host_a.transport.port}",)), seed=2)
        first, second = await asyncio.gather(
            host_a.send_command(Allocate("c1", "")), host_b.send_command(Allocate("c2", ""))
        )
        assert isinstance(first, Ok)
        assert isinstance(second, Ok)
        assert first != second
        await host_b.close()
        # A restarted agent recovers the lease, and does not allocate its address to another container.
        restarted = await start_host(tmp_path / "2", host(2, targets=(f"{LOOPBACK}:{host_a.transport.port}",)), seed=3)
        assert restarted.recovered.origin == host_b.recovered.origin
        assert await restarted.send_command(Allocate("c2", "")) == second
        third = await restarted.send_command(Allocate("c3", ""))
        assert third not in (first, second)
        assert not [
            entry
            for entry in (*host_a.outputs, *restarted.outputs)
            if isinstance(entry, tuple) and entry[0] == LogLevel.ERROR
        ]
        await restarted.close()
        await host_a.close()

    run(test)
