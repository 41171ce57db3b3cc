"""Tests that the DNS server returns no NXDOMAIN until its agent has synced, and that error responses follow EDNS."""

import socket
from collections.abc import Iterator

import pytest
from dnslib import EDNS0, QTYPE, RCODE, DNSRecord

from adapters.agent.dns.process import encode_effect
from core.effects import ServeNames
from tests.support.timeouts import UNIT_TIMEOUT_S
from tests.unit.adapters.dns_server.server import Server, host_answers, query_tcp, running

WEB, DB = host_answers("web.weave.local.", ["10.32.0.1"]), host_answers("db.weave.local.", ["10.32.0.2"])


def send(server: Server, effect: ServeNames) -> None:
    server.control.sendall(b"".join(encode_effect(effect)))


def query(name: str) -> bytes:
    return bytes(DNSRecord.question(name).pack())


@pytest.fixture
def server() -> Iterator[Server]:
    """A server whose agent has not caught up with its peers."""
    with running() as started:
        send(started, ServeNames((WEB,), is_full_sync=True, is_partial=True))
        started.wait_for("web.weave.local.")
        yield started


def test_an_unknown_name_gets_servfail_until_the_records_are_complete(server: Server) -> None:
    assert DNSRecord.parse(server.query_udp(query("db.weave.local"))).header.rcode == RCODE.SERVFAIL
    send(server, ServeNames(()))
    assert DNSRecord.parse(server.query_udp(query("db.weave.local"))).header.rcode == RCODE.NXDOMAIN


def test_a_held_query_is_answered_when_the_records_arrive(server: Server) -> None:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as udp, server.connect() as tcp:
        udp.settimeout(UNIT_TIMEOUT_S)
        udp.connect((server.host, server.port))
        udp.send(query("db"))
        tcp.sendall(len(query("db")).to_bytes(2) + query("db"))
        (first,) = query_tcp(tcp, query("web"))
        assert str(DNSRecord.parse(first).a.rdata) == "10.32.0.1", "known names are not held"
        send(server, ServeNames((DB,)))
        for response in (udp.recv(512), tcp.recv(512)[2:]):
            assert str(DNSRecord.parse(response).a.rdata) == "10.32.0.2"


@pytest.mark.parametrize(
    ("name", "dns_class", "opcode", "rcode"),
    [("example.com", "IN", 0, RCODE.SERVFAIL), ("web", "CH", 0, RCODE.REFUSED), ("web", "IN", 2, RCODE.NOTIMP)],
)
def test_an_error_has_an_opt_record_if_the_query_has_one(
    server: Server, name: str, dns_class: str, opcode: int, rcode: int
) -> None:
    request = DNSRecord.question(name, "A", dns_class)
    request.header.opcode = opcode
    assert not DNSRecord.parse(server.query_udp(bytes(request.pack()))).ar
    request.add_ar(EDNS0(udp_len=1232))
    response = DNSRecord.parse(server.query_udp(bytes(request.pack())))
    assert (response.header.rcode, [record.rtype for record in response.ar]) == (rcode, [QTYPE.OPT])
