"""Tests what `weave why` prints at a terminal."""

from dataclasses import replace
from pathlib import Path

import pytest

from adapters.agent.status_reader import StatusReader
from core.events import NameAdd
from core.health.link_quality import LinkQuality
from tests.unit.adapters.command.served_network import (
    HOST2,
    Weave,
    healthy_host,
    serving,
)


@pytest.mark.parametrize(
    ("subject", "answer"),
    [
        ("web", "  host1 attached it with ethwe 10.32.0.7/24 (attach) at 2027-01-15 08:00:00 UTC"),
        ("cache", "      withheld: host4 is unreachable from this host"),
        ("10.32.0.7", "  its range 10.32.0.0-10.32.0.255 belongs to host1"),
        ("host3", "  traffic to it is relayed through host2"),
        ("shop", "  host1 defined it (service export) at 2027-01-15 08:00:00 UTC"),
        ("wbe", "  no container has that name (4 searched); similar: web"),
    ],
)
def test_why_answers_in_a_few_lines_and_has_the_rest_behind_v(weave: Weave, subject: str, answer: str) -> None:
    brief, full = weave.at_terminal("why", subject).out, weave.piped("why", subject).out
    assert answer in brief.splitlines()
    assert brief.splitlines()[0] == full.splitlines()[0]
    assert len(brief.splitlines()) <= 6
    assert "@1 #" not in brief
    assert weave.at_terminal("why", "-v", subject).out == full


def test_why_stays_short_for_a_name_with_many_records(tmp_path: Path) -> None:
    host = healthy_host()
    host.command(NameAdd("web", "many.weave.local", tuple(f"192.0.2.{number}" for number in range(1, 21))))
    with serving(host, tmp_path) as weave:
        lines = weave.at_terminal("why", "many").out.splitlines()
    assert lines[7:] == ["  … and 14 more lines", "Add -v for the whole history."]


def test_why_shows_the_quality_of_the_link_to_the_first_hop(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    links = {HOST2: LinkQuality(23_400, 0.012)}
    monkeypatch.setattr(StatusReader, "with_agent_state", lambda _, status: replace(status, link_quality=links))
    with serving(healthy_host(), tmp_path) as weave:
        lines = weave.at_terminal("why", "host3").out.splitlines()
    assert lines[1:3] == ["  traffic to it is relayed through host2", "    link to host2: round trip 23 ms, loss 1.2%"]
