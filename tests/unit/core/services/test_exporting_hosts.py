"""Tests which hosts of an export on all hosts get return paths, as the network grows and shrinks."""

from dataclasses import replace

import msgpack
import pytest

from core.events import DetachRequested
from core.facts.keys import attachment_key, home_key, peer_key, retired_key, service_key
from core.facts.types import AttachmentRecord, HomeRecord, PeerRecord, RetiredRecord, ServiceRecord, parse, put
from core.kernel.plan import EXPOSED
from core.protocol.messages import Deltas
from core.types import PeerName
from core.version import VERSION
from crdt.fact import Delta, Origin
from crdt.stream import Stream
from tests.unit.core.playbook import LOW, ME
from tests.unit.core.services.service_host import Host, delta_of, export

WEB = "10.32.0.7"
SITE = replace(export("site", "80", f"{WEB}:80", hosts=("all",)), keeps_client_address=None)
RECORD = ServiceRecord("site", 1, "export", "tcp", 80, (), (f"{WEB}:80",), (), "tcp", 0, keeps_client_address=True)


def peer(number: int) -> PeerName:
    return PeerName(f"00:00:00:00:01:{number:02x}")


def member(number: int, version: str = VERSION, incarnation: int = 1) -> Delta:
    """Return the facts of a host that has an address in the container's subnet."""
    exposed = AttachmentRecord(peer(number), (f"10.32.0.{100 + number}/24",), "", False, "expose", 0)
    facts = [
        put(peer_key(), PeerRecord(f"h{number}", version, 6783, 0)),
        put(home_key(), HomeRecord("10.32.0.0/24", "")),
        put(attachment_key(*EXPOSED), exposed),
    ]
    return Stream.empty(Origin(peer(number), incarnation)).append(facts).delta(0)


def host_with(*streams: Delta) -> Host:
    host = Host(*streams)
    host.healthy[f"{WEB}:80"] = (host.attach("web", f"{WEB}/24"),)
    return host


def learn(host: Host, *streams: Delta) -> None:
    host.process(host.book.hears(1, Deltas(streams)))
    host.settle()


def gateways(host: Host) -> set[str]:
    return {path.peer for path in host.paths}


def test_hosts_that_join_get_paths_until_there_are_sixteen_and_displace_none() -> None:
    host = host_with(member(50))
    host.process(host.book.session(1, peer(50)))
    assert host.run_command(SITE) == ""
    assert gateways(host) == {ME, peer(50)}
    learn(host, *map(member, range(20, 34)))
    sixteen = {ME, peer(50), *map(peer, range(20, 34))}
    assert gateways(host) == sixteen

    learn(host, member(1))
    host.send_request(lambda request: DetachRequested(request, "web", "ethwe", ()))
    host.attach("web", f"{WEB}/24")
    assert host.run_command(SITE) == "", "repeating the command needs no option"
    assert gateways(host) == sixteen

    removal = put(retired_key(peer(21)), RetiredRecord(1, 3, 0, ()))
    learn(host, Stream.empty(Origin(peer(60), 2)).append([removal]).delta(0))
    assert gateways(host) == sixteen - {peer(21)} | {peer(1)}


def test_newest_host_stays_closed_while_no_host_updates_the_list_and_the_status_says_why() -> None:
    definition = delta_of(LOW, put(service_key("site"), replace(RECORD, listed_hosts=(peer(50),))))
    host = host_with(definition, member(50, incarnation=9), *(member(number, incarnation=0) for number in range(15)))
    host.run_checks()
    host.check_paths()
    assert (gateways(host), host.listeners()) == ({peer(50), *map(peer, range(15))}, ())
    assert "through me: only 16 hosts can have one" in host.services()[0].problem


@pytest.mark.parametrize("keeps", [None, True])
@pytest.mark.parametrize(
    ("members", "hosts", "reason"),
    [
        ([member(1), member(2, "0.18.0")], ("all",), "the release on h2 is too old"),
        (list(map(member, range(16))), ("all",), "it is on 17 hosts"),
        (list(map(member, range(17))), tuple(map(peer, range(17))), "it is on 17 hosts"),
    ],
)
def test_command_asks_for_masquerading(
    members: list[Delta], hosts: tuple[str, ...], reason: str, keeps: bool | None
) -> None:
    host = host_with(*members)
    response = host.run_command(replace(SITE, hosts=hosts, keeps_client_address=keeps))
    assert (reason in response, "--masquerade" in response, host.services()) == (True, True, ())
    assert host.run_command(replace(SITE, hosts=(ME, peer(2)), keeps_client_address=keeps)) == ""
    assert reason in host.run_command(replace(SITE, hosts=hosts, keeps_client_address=keeps))


@pytest.mark.parametrize(("address", "field"), [("", "hosts"), ("192.0.2.1", "address_hosts")])
def test_previous_release_reads_the_listed_hosts_as_named_ones(address: str, field: str) -> None:
    record = replace(RECORD, listed_hosts=(ME, LOW), listen_address=address)
    change = put(service_key("site"), record)
    assert change.body is not None
    assert msgpack.unpackb(change.body)[field] == [ME, LOW]
    assert parse(change.kind, change.body) == record
