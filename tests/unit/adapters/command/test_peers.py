"""Tests the requests that `weave connect`, `forget` and `rmpeer` send."""

import pytest

from adapters.command import peers
from adapters.command.common import UsageError
from tests.unit.adapters.command.fake_servers import FakeHost


@pytest.mark.parametrize(
    ("command_line", "sent"),
    [
        ("connect a [fd00::1]:7000", "POST /connect peer=a&peer=[fd00::1]:7000"),
        ("connect --replace a", "POST /connect peer=a&replace=true"),
        ("connect --replace", "POST /connect replace=true"),
        ("forget a b", "POST /forget?remark=true peer=a&peer=b"),
        ("rmpeer a", "DELETE /peer/a?force=false"),
        ("rmpeer a --force b c", "DELETE /peer/a?force=true&also=b&also=c"),
    ],
)
def test_all_peers_are_sent_in_one_request(fake_host: FakeHost, command_line: str, sent: str) -> None:
    verb, *args = command_line.split()
    getattr(peers, verb)(args)
    assert fake_host.agent.changes == [sent]


@pytest.mark.parametrize(
    "args",
    [["connect"], ["connect", "a", "--replace"], ["forget", "--all"], ["rmpeer", "--force"], ["rmpeer", "a", ""]],
)
def test_invalid_arguments_change_nothing(fake_host: FakeHost, args: list[str]) -> None:
    with pytest.raises(UsageError):
        getattr(peers, args[0])(args[1:])
    assert fake_host.agent.changes == []
