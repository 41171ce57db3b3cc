"""Tests the limit on the number of connections of a host."""

from core.effects import Hangup
from tests.unit.core.playbook import Playbook, config, of


def test_connections_are_capped_at_the_broadcast_fan_out_of_the_datapath() -> None:
    host = Playbook(config(connection_limit=0, datapath=True))
    host.start()
    hangups = [of(host.link(number), Hangup) for number in range(1, 258)]
    assert not any(hangups[:256])
    assert hangups[256][0].reason == "Connection limit reached (256)"
