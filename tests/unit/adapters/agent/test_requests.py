"""Tests how requests to the state machine are matched with their replies."""

import asyncio
from typing import Any

import pytest

from adapters.agent import requests
from adapters.agent.requests import Requests
from core.effects import Answer, Ok, Refusal
from core.events import Prime, RequestCancelled
from tests.unit.adapters.agent.loop_harness import run


async def submitted(table: Requests) -> asyncio.Task[Ok | Refusal]:
    task = asyncio.create_task(table.command(Prime()))
    await asyncio.sleep(0)
    return task


def test_replies_reach_their_callers_in_any_order() -> None:
    async def test() -> None:
        events = list[Any]()
        table = Requests(events.append)
        first, second = await submitted(table), await submitted(table)
        table.answer(Answer(events[1].request, Ok("second")))
        table.answer(Answer(events[0].request, Refusal("first")))
        assert (await first, await second) == (Refusal("first"), Ok("second"))

    run(test)


@pytest.mark.parametrize("is_answered", [False, True])
def test_cancellation_is_reported_unless_the_reply_has_arrived(is_answered: bool) -> None:
    async def test() -> None:
        events = list[Any]()
        table = Requests(events.append)
        task = await submitted(table)
        task.cancel()
        if is_answered:
            table.answer(Answer(events[0].request, Ok("")))
        await asyncio.wait([task])
        assert events[1:] == ([] if is_answered else [RequestCancelled(events[0].request)])

    run(test)


def test_request_beyond_the_limit_is_refused_without_reaching_the_state_machine(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def test() -> None:
        events = list[Any]()
        table = Requests(events.append)
        await submitted(table)
        reply = await table.command(Prime())
        assert isinstance(reply, Refusal)
        assert (reply.why.startswith("too many pending requests (limit 1)"), len(events)) == (True, 1)

    monkeypatch.setattr(requests, "WAITING_MAX", 1)
    run(test)
