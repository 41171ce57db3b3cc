"""Tests how replies of the state machine become HTTP responses."""

import asyncio

import pytest

from adapters.agent.http.commands import Commands
from core.effects import Ok, Refusal
from core.events import Prime
from tests.unit.adapters.agent.http.route_requests import ScriptedRequests


@pytest.mark.parametrize(
    ("reply", "empty", "expected"),
    [
        (Ok("10.32.0.1/12"), False, (200, "10.32.0.1/12")),
        (Ok("ignored"), True, (204, None)),
        (Refusal("no free address"), False, (400, "no free address\n")),
        (Refusal("no free address"), True, (400, "no free address\n")),
    ],
)
def test_refusal_keeps_its_reason_even_where_success_has_no_body(
    reply: Ok | Refusal, empty: bool, expected: tuple[int, str | None]
) -> None:
    response = asyncio.run(Commands(ScriptedRequests(reply)).carry_out(Prime(), empty=empty))
    assert (response.status, response.text) == expected
