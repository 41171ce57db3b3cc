"""Tests when `weave import --finish` may take over the addresses of other hosts."""

from __future__ import annotations

from dataclasses import replace

import pytest

from adapters.command.migration import finish
from adapters.shared.command_line import Failure
from core.membership.migration import OldPeer


def test_finishing_needs_each_unreachable_owner_to_be_named() -> None:
    remaining_peers = [OldPeer("02:01", "a", False, ((0, 1),)), OldPeer("02:02", "b", False, ((1, 2),))]
    finish.check(remaining_peers, ["a", "02:02"])
    for dead, message in (([], "--dead a b"), (["a"], "--dead a b"), (["a", "b", "c"], "is called c")):
        with pytest.raises(Failure, match=message):
            finish.check(remaining_peers, dead)
    with pytest.raises(Failure, match="still run Weave Net: a"):
        finish.check([replace(remaining_peers[0], is_connected=True)], ["a"])


def test_the_advised_command_for_lost_hosts_of_both_sides_is_accepted() -> None:
    left = [OldPeer("02:01", "old", False, ((0, 1),)), OldPeer("02:02", "twin", False, ((1, 2),))]
    migrated = [OldPeer("02:03", "lost", False), OldPeer("02:04", "twin", True)]
    with pytest.raises(Failure, match="--dead old 02:02 lost'") as refusal:
        finish.check(left, ["old"], migrated)
    finish.check(left, str(refusal.value).rpartition("--dead")[2].rstrip("'").split(), migrated)
    with pytest.raises(Failure, match="twin is connected"):
        finish.check(left, ["old", "twin", "lost"], migrated)
