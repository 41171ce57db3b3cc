"""Tests which hosts the alarm names as too old. `tests/sim` runs the code of old releases."""

from core.mesh.connections.oldest_peer import OldPeers
from tests.unit.core.contexts import context_of, introduce, reach
from tests.unit.core.playbook import HIGH


def test_alarm_omits_hosts_that_are_kept_apart_on_purpose() -> None:
    context = context_of()
    introduce(context, HIGH, version="0.17.0")
    reach(context, HIGH)
    old_peers = OldPeers(context)
    assert len(list(old_peers.problems(separated=()))) == 1
    assert list(old_peers.problems(separated=(HIGH,))) == []
    context.excluded = (HIGH,)
    assert list(old_peers.problems(separated=())) == []
