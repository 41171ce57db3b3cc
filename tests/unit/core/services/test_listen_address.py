"""Tests exports that are limited to one address of their hosts."""

from dataclasses import replace

import msgpack
import pytest

from core.events import ServiceBind, ServiceSet, UnderlayChanged
from core.facts.keys import peer_key, service_key
from core.facts.types import PeerRecord, ServiceRecord, parse, put
from core.kernel.nat_objects import Listener
from tests.unit.core.playbook import LOW, ME
from tests.unit.core.services.service_host import Host, delta_of, export

LOCAL, LAN = "127.0.0.1", "192.0.2.1"


@pytest.fixture
def host() -> Host:
    host = Host()
    host.process(host.book.happens(UnderlayChanged((f"{LAN}/24",), 1376, (1376,))))
    address = host.attach("db")
    host.healthy[f"{address}:5432"] = (address,)
    return host


def places(host: Host) -> list[tuple[str, str, int]]:
    return [listener.place for listener in host.listeners()]


def test_an_export_listens_only_at_its_address_and_keeps_it_when_it_is_bound_again(host: Host) -> None:
    assert host.run_command(replace(export("db", f"{LOCAL}:5432"), keeps_client_address=None)) == ""
    assert host.listeners() == (Listener("tcp", LOCAL, 5432, (("10.32.0.1", 5432),), is_limited=True),)
    host.run_command(ServiceBind("db", ("10.32.0.1",)))
    assert places(host) == [("tcp", LOCAL, 5432)]
    assert f"which was 'weave service export db {LOCAL}:5432/tcp " in host.run_command(
        export("db", "5432", "10.32.0.1")
    )
    assert places(host) == [("tcp", "", 5432)]


@pytest.mark.parametrize(
    ("port", "reason"),
    [
        ("localhost:5432", "is not an IP address"),
        (":5432", "is not an IP address"),
        ("8080:80", "the container's port belongs in --to"),
        ("127.0.0.1:8080:80", "the container's port belongs in --to"),
        ("fd00::7:5432", "is not an IP address"),
        ("127.0.0.1:", "is not a valid port"),
        ("127.0.0.1", "is not a valid port"),
        ("0.0.0.0:5432", "omit it"),
        ("[::]:5432", "omit it"),
        ("[::1]:5432", "use 127.0.0.1"),
        ("224.0.0.1:5432", "not a unicast address"),
        ("[fe80::1]:5432", "link-local"),
    ],
)
def test_an_unusable_address_is_refused(host: Host, port: str, reason: str) -> None:
    assert reason in host.run_command(export("db", port))
    assert host.services() == ()


def test_an_import_takes_no_address_and_loopback_has_no_client_address(host: Host) -> None:
    assert "only an export" in host.run_command(ServiceSet("nas", "import", f"{LOCAL}:80", (), ("192.0.2.7:80",)))
    assert "omit --keep" in host.run_command(replace(export("db", f"{LOCAL}:5432"), keeps_client_address=True))
    assert host.services() == ()


def test_exports_share_a_port_only_at_different_addresses(host: Host) -> None:
    host.run_command(export("db", f"{LOCAL}:5432"))
    assert host.run_command(export("lan", f"{LAN}:5432", "db")) == ""
    for port in ("5432", f"{LOCAL}:5432"):
        assert "already used by service db" in host.run_command(export("other", port, "db"))
    assert places(host) == [("tcp", LOCAL, 5432), ("tcp", LAN, 5432)]


def test_an_export_never_hides_a_program_on_loopback(host: Host) -> None:
    command = export("db", f"{LOCAL}:5432")
    in_use = f"another process on this host is listening on {LOCAL}:5432/tcp"
    assert in_use in host.run_command(replace(command, is_address_in_use=True))
    assert host.services() == ()
    host.run_command(command)
    host.places_in_use = (("tcp", LOCAL, 5432),)
    host.run_checks()
    assert (places(host), f"port {LOCAL}:5432/tcp: stop it" in host.services()[0].problem) == ([], True)
    assert host.run_command(replace(command, is_address_in_use=True)) == "", "repeating a command is no error"
    host.places_in_use = ()
    host.run_checks()
    assert places(host) == [("tcp", LOCAL, 5432)]


def test_an_address_that_the_host_lacks_or_of_another_family_is_reported(host: Host) -> None:
    assert "is known to have the address 192.0.2.2" in host.run_command(export("db", "192.0.2.2:5432"))
    host.run_command(export("db", "[fd00::7]:5432"))
    assert (places(host), "has the IP version of fd00::7" in host.services()[0].problem) == ([], True)


@pytest.mark.parametrize("hosts", [(), (ME,)])
def test_the_hosts_are_stored_for_the_previous_release_and_read_from_the_next_too(hosts: tuple[str, ...]) -> None:
    record = ServiceRecord("db", 1, "export", "tcp", 5432, hosts, ("db:5432",), (), "tcp", 0, listen_address=LOCAL)
    change = put(service_key("db"), record)
    assert change.body is not None
    assert parse(change.kind, change.body) == record
    stored = msgpack.unpackb(change.body)
    assert stored["address_hosts"] == list(hosts)
    stored["hosts"] = stored.pop("address_hosts")
    assert parse(change.kind, msgpack.packb(stored)) == record


@pytest.mark.parametrize("address", ["localhost", "0.0.0.0", "FD00::7", "127.0.0.1; flush ruleset"])
def test_a_stored_export_with_an_invalid_address_is_ignored(address: str) -> None:
    record = ServiceRecord("db", 1, "export", "tcp", 5432, (), ("db:5432",), (), "tcp", 0, listen_address=address)
    assert Host(delta_of(LOW, put(service_key("db"), record))).services() == ()


def test_an_export_that_an_older_host_has_rewritten_gets_no_command_that_opens_all_addresses() -> None:
    record = ServiceRecord("db", 1, "export", "tcp", 5432, ("needs-a-newer-release",), ("db:5432",), (), "tcp", 0)
    [service] = Host(delta_of(LOW, put(service_key("db"), record))).services()
    assert "export it again with ADDRESS:5432" in service.advice
    assert "weave service export" not in service.advice


def test_a_program_of_this_host_does_not_prevent_an_export_on_another() -> None:
    host = Host(delta_of(LOW, put(peer_key(), PeerRecord("low", "0.18.0", 6783, 0))))
    host.run_command(replace(export("db", f"{LOCAL}:5432", "10.32.0.7", hosts=("low",)), is_address_in_use=True))
    assert [service.hosts for service in host.services()] == [(LOW,)]
