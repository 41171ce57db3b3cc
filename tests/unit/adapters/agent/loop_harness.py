"""Runs the agent's event loop with a scripted replica and a fake kernel driver."""

import asyncio
import contextlib
import threading
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from typing import Any

from adapters.agent.loop import Loop
from adapters.agent.mesh.transport import Transport
from adapters.agent.part import AgentPart
from adapters.agent.storage.journal import Journal
from core.effects import Answer, CheckEndpoints, Effect, Ok, ProbeAddresses, Refusal
from core.events import AddressesProbed, Allocate, CommandReceived, Event, Lookup, Prime
from core.kernel.objects import Bridge, Done, KernelObject, Op, OpResult, RetryLater
from core.log_level import LogLevel
from core.replica import Replica
from core.types import Instant, PeerName, RequestId
from tests.support.timeouts import UNIT_TIMEOUT_S
from tests.unit.adapters.agent.watching import Watcher

LOOPBACK = "127.0.0.1"
ME = PeerName("7e:00:00:00:00:01")
BRIDGE = Bridge("weave", ME, 1376)
Script = dict[type[Event], list[Effect]]


class ScriptedReplica(Watcher):
    """A fake replica that returns scripted effects once per event type, and records every event and its time."""

    def __init__(self, script: Script) -> None:
        super().__init__()
        self._script = dict(script)
        self.at: list[Instant] = []

    def apply(self, event: Event, at: Instant) -> list[Effect]:
        self.at.append(at)
        self.report(event)
        return self._script.pop(type(event), [])


class Driver:
    """A fake kernel driver that records its operations and the threads that called it."""

    def __init__(self) -> None:
        self.done: list[Op] = []
        self.threads: dict[int, None] = {}
        self.is_broken = False
        self.is_closed = False

    def observe(self) -> tuple[KernelObject, ...]:
        self.threads[threading.get_ident()] = None
        return tuple(op.object for op in self.done)

    def catch_up(self) -> None:
        pass

    def announce(self, mac: str, addresses: tuple[str, ...]) -> None:
        self.threads[threading.get_ident()] = None
        self.announced = (mac, addresses)

    def execute(self, op: Op) -> OpResult:
        assert not self.is_broken, "a bug in the driver"
        self.threads[threading.get_ident()] = None
        self.done.append(op)
        return Done() if op.object == BRIDGE else RetryLater(100, "busy")

    def close(self) -> None:
        self.is_closed = True


class LoopHarness(AgentPart):
    """An event loop with its journal, kernel driver and transport."""

    def __init__(self, path: Path, replica: ScriptedReplica | Replica | None = None, *, peer: PeerName = ME) -> None:
        self.driver = Driver()
        self.outputs: list[object] = []
        self.answers: dict[RequestId, asyncio.Future[Ok | Refusal]] = {}
        self.journal, self.recovered = Journal.open(
            path / "journal.db", peer, post=asyncio.get_running_loop().call_soon_threadsafe
        )
        if replica is not None:
            self.begin(replica)

    def begin(self, replica: ScriptedReplica | Replica) -> None:
        """Create the loop. This is a separate step because a replica may need the recovered state first."""
        self.loop = Loop(replica, self.journal, self.driver, log=self._write_log)
        self.transport = Transport(self.loop.report, port=0, host=LOOPBACK, log=self._write_log)

    def start(self) -> None:
        """Start the loop."""
        self.loop.begin((self.transport, self))

    def effects(self) -> dict[type[Effect], Callable[[Any], None]]:
        """Return handlers for the effects that other components of an agent would execute."""
        return {Answer: self._answer, ProbeAddresses: self._probe, CheckEndpoints: lambda _: None}

    def _probe(self, effect: ProbeAddresses) -> None:
        asyncio.get_running_loop().call_soon(self.loop.report, AddressesProbed(effect.probe, ()))

    async def send_command(self, command: Allocate | Lookup | Prime) -> Ok | Refusal:
        """Send a command to the replica and wait for the response."""
        request = RequestId(len(self.answers) + 1)
        self.answers[request] = asyncio.get_running_loop().create_future()
        self.loop.report(CommandReceived(request, command))
        async with asyncio.timeout(UNIT_TIMEOUT_S):
            return await self.answers[request]

    async def close(self) -> None:
        """Stop everything."""
        self.loop.stop()
        await self.transport.close()
        self.loop.close()

    def _answer(self, effect: Answer) -> None:
        self.outputs.append(effect.reply)
        if effect.request in self.answers:
            self.answers[effect.request].set_result(effect.reply)

    def _write_log(self, level: LogLevel, text: str) -> None:
        self.outputs.append((level, text))


@contextlib.asynccontextmanager
async def loop_harness(path: Path, script: Script) -> AsyncIterator[tuple[LoopHarness, ScriptedReplica]]:
    replica = ScriptedReplica(script)
    harness = LoopHarness(path, replica)
    try:
        yield harness, replica
    finally:
        await harness.close()


def run(test: Callable[[], Awaitable[None]]) -> None:
    asyncio.run(asyncio.wait_for(test(), 3 * UNIT_TIMEOUT_S))
