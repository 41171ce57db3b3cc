"""Tests when `weave import --finish` may take over the addresses of other hosts."""

from collections.abc import Iterator
from dataclasses import replace

import pytest

from adapters.shared import agent_process
from adapters.shared.command_line import Failure
from adapters.shared.weave_net.paths import gateway_socket, node_state_file
from adapters.tools.migration import finish
from core.membership.migration import OldPeer
from tests.unit.adapters.command.fake_servers import FakeHost, FakeServer, listening
from tests.unit.adapters.shared.weave_net.sample_reports import document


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


@pytest.fixture
def only_node(fake_host: FakeHost) -> Iterator[FakeServer]:
    """The agent of a cluster's only node, whose gateway has never met another router."""
    agent_process.write_options(fake_host.runtime, ["--name=::1", "--docker-api="])
    fake_host.agent.responses["GET /migration"] = {"Gateway": "a", "Unclaimed": [], "Hosts": [("02:01", "a", True)]}
    with listening(gateway_socket(fake_host.data)) as gateway:
        gateway.responses["GET /report"] = document("gateway")
        node_state_file(fake_host.data).touch()
        yield fake_host.agent


def test_cluster_of_one_node_finishes(only_node: FakeServer) -> None:
    finish.finish([], is_dry=False)
    assert only_node.changes == ["DELETE /migration"]


def test_ranges_of_unknown_owners_are_taken_over_only_on_request(only_node: FakeServer) -> None:
    only_node.responses["GET /migration"]["Unclaimed"] = [(0, 128)]
    with pytest.raises(Failure, match="--dead weave-net'"):
        finish.finish([], is_dry=False)
    assert only_node.changes == []
    finish.finish(["weave-net"], is_dry=False)
    assert only_node.changes == ["DELETE /migration"]
