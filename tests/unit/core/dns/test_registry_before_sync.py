"""Tests that the DNS server is informed whether the records that it receives are complete."""

from core.effects import ServeNames
from core.events import DnsServerStarted, TimerFired
from core.mesh.mesh import ALONE
from tests.unit.core.playbook import Playbook, config, of


def test_records_are_partial_until_the_host_is_in_sync() -> None:
    host = Playbook(config(targets=("192.0.2.1",)))
    host.start()
    assert of(host.happens(DnsServerStarted()), ServeNames) == [ServeNames((), is_full_sync=True, is_partial=True)]
    assert of(host.happens(TimerFired(ALONE)), ServeNames) == [ServeNames(())]
    assert of(host.happens(DnsServerStarted()), ServeNames) == [ServeNames((), is_full_sync=True)]
