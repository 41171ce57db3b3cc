"""Tests the status of a host's connections."""

from core.events import DialFailed
from tests.unit.core.mesh.connections.peers import PEER_ADDRESS
from tests.unit.core.playbook import Playbook, config


def test_unconnected_target_is_listed_once_with_its_port() -> None:
    host = Playbook(config(targets=("host9", PEER_ADDRESS, f"{PEER_ADDRESS}:6783", "fd00::9")))
    host.start()
    host.happens(DialFailed("host9", "no such host"))
    listed = [connection.address for connection in host.replica.mesh.describe().connections]
    assert listed == [f"{PEER_ADDRESS}:6783", "[fd00::9]:6783", "host9:6783"]
