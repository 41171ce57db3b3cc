"""Tests which definition of a service wins when several hosts have written one."""

from dataclasses import replace

from core.events import (
    ServiceRemove,
)
from core.facts.keys import service_key
from core.facts.types import ServiceRecord, put
from core.protocol.messages import Deltas
from crdt.fact import Origin
from crdt.stream import Stream
from tests.unit.core.playbook import LOW, ME
from tests.unit.core.services.service_host import Host, delta_of, export


def test_the_highest_revision_wins_whichever_host_writes_it() -> None:
    remote_record = ServiceRecord("web", 5, "export", "tcp", 8080, (), ("app:80",), (), "tcp", 0)
    host = Host(delta_of(LOW, put(service_key("web"), remote_record)))
    assert [service.port for service in host.services()] == [8080]
    assert "was 'weave service export web 8080/tcp --to app:80 --on all --masquerade'" in host.run_command(
        export("web", "80")
    )
    assert host.run_command(export("web", "80")) == "", "an equal service replaces nothing"
    assert [service.port for service in host.services()] == [80]
    own = host.book.replica.facts.get(ME, service_key("web"), ServiceRecord)
    newer = replace(remote_record, revision=own.revision + 1, port=9090)
    stream = (
        Stream.empty(Origin(LOW, 1))
        .append([put(service_key("web"), remote_record)])
        .append([put(service_key("web"), newer)])
    )
    host.book.session(1, LOW)
    host.process(host.book.hears(1, Deltas((stream.delta(1),))))
    assert [service.port for service in host.services()] == [9090]
    assert host.book.replica.facts.of(ME, ServiceRecord) == ()


def test_removed_service_is_not_resurrected_by_a_stale_peer() -> None:
    host = Host()
    host.run_command(export("web", "80"))
    host.run_command(ServiceRemove("web"))
    host.book.session(1, LOW)
    old = ServiceRecord("web", 1, "export", "tcp", 80, (), ("web:80",), (), "tcp", 0)
    host.process(host.book.hears(1, Deltas((delta_of(LOW, put(service_key("web"), old)),))))
    assert host.services() == ()


def test_old_removal_is_kept_while_another_host_still_has_the_service(monkeypatch) -> None:
    monkeypatch.setattr("core.services.commands.REMOVED_MAX", 1)
    remote_record = ServiceRecord("a", 5, "export", "tcp", 8080, (), ("app:80",), (), "tcp", 0)
    host = Host(delta_of(LOW, put(service_key("a"), remote_record)))
    for name in "abc":
        host.run_command(export(name, "80"))
        host.run_command(ServiceRemove(name))
    assert not host.services()
    assert [record.name for _, record in host.book.replica.facts.of(ME, ServiceRecord)] == ["a", "c"]
