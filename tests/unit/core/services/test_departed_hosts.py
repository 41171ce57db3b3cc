"""Tests the status of a service that is bound to a host which has left."""

import pytest

from core.facts.keys import peer_key, service_key
from core.facts.types import PeerRecord, ServiceRecord, put
from tests.unit.core.playbook import HIGH, ME
from tests.unit.core.services.service_host import Host, delta_of


@pytest.mark.parametrize("hosts", [(ME,), (HIGH,), (ME, HIGH)])
def test_status_names_the_departed_host_and_whether_another_still_serves(hosts: tuple[str, ...]) -> None:
    web = ServiceRecord("web", 1, "export", "tcp", 80, hosts, ("web:80",), (), "tcp", 0)
    host = Host(delta_of(HIGH, put(peer_key(), PeerRecord("departed", "1", 6783, 0)), put(service_key("web"), web)))
    (status,) = host.services()
    assert ("departed" in status.problem) == (HIGH in hosts)
    assert ("no host serves it" in status.problem) == (ME not in hosts)
