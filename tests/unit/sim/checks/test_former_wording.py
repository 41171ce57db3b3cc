"""Tests that a scenario file that quotes a message from an earlier version still matches the current message."""

from __future__ import annotations

import json
from pathlib import Path

from sim.checks import former_wording
from sim.checks.former_wording import former_wordings

TABLE = json.loads(Path(former_wording.__file__).with_suffix(".json").read_text("utf-8"))


def test_placeholder_values_are_carried_over_into_the_former_wording() -> None:
    line = "too many hosts: 70 (limit 64); use 'all'"
    assert former_wordings(line)[0] == "70 hosts are more than the 64 that can be named; say 'all'"


def test_message_nested_in_another_message_is_translated() -> None:
    assert former_wordings("bob established (fastdp: disabled on the peer)")[0].endswith("(fastdp: switched off there)")


def test_every_entry_translates_its_own_message() -> None:
    values = [f"<{number}>" for number in range(9)]
    wrong = [new for new, old in TABLE.items() if former_wordings(new.format(*values))[0] != old.format(*values)]
    assert wrong == []


def test_wording_of_version_0_7_0_is_among_the_former_ones() -> None:
    line = "give one of them another name: run 'weave set --name' there with an unused one"
    released = "give one of them another name: run 'weave stop' there, then 'weave launch' with another --name"
    assert released in former_wordings(line)
