"""Tests that the real DNS server process keeps answering other clients while it receives malformed queries."""

import random
import socket

import pytest
from dnslib import EDNS0, RR, DNSRecord

from adapters.dns_server.wire import FORMERR, NOTIMP, NXDOMAIN, REFUSED
from tests.unit.adapters.dns_server.health_query import GOOD, is_healthy
from tests.unit.adapters.dns_server.server import Server

WITH_OPT = GOOD[:11] + b"\1" + GOOD[12:] + b"\0\0\x29\x04\xd0\0\0\0\0\0\x0c\0\x0a\0\x08abcdefgh"
HEADER = b"\x12\x34\1\0\0\1\0\0\0\0\0\0"


def send(server: Server, *datagrams: bytes) -> None:
    """Send datagrams without reading the responses, pausing regularly so that the server keeps up."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as client:
        client.connect((server.host, server.port))
        for count, datagram in enumerate(datagrams):
            client.send(datagram)
            if count % 200 == 0:
                assert is_healthy(server)
    assert is_healthy(server)


@pytest.mark.parametrize("query", [GOOD, WITH_OPT])
def test_server_survives_corruption_of_any_single_query_byte(server: Server, query: bytes) -> None:
    changed = []
    for offset in range(len(query)):
        for value in (0, 1, 0x28, 0x3F, 0x40, 0x7F, 0x80, 0xC0, 0xC1, 0xFF, query[offset] ^ 1):
            changed.append(query[:offset] + bytes((value,)) + query[offset + 1 :])
    send(server, *changed)


def test_server_survives_truncated_queries_and_trailing_bytes(server: Server) -> None:
    uncounted = GOOD + WITH_OPT[len(GOOD) :]
    for query in (WITH_OPT, uncounted):
        send(server, *(query[:size] for size in range(len(query))), *(GOOD + bytes(size) for size in range(1, 40)))


def test_random_bytes_do_not_disturb_other_clients(server: Server) -> None:
    rng = random.Random(5)
    send(server, *(HEADER[: rng.randrange(13)] + rng.randbytes(rng.randrange(600)) for _ in range(1_000)))
    send(server, *(rng.randbytes(65_507) for _ in range(5)))


@pytest.mark.parametrize(
    "name", [b"\xc0\x0c", b"\1a\xc0\x0c", b"\xc0\x0e\xc0\x0c", b"\xff\xff", b"\x40a\0", b"\1a" * 128 + b"\0"]
)
def test_compression_loops_and_invalid_names_get_formerr(server: Server, name: bytes) -> None:
    response = server.query_udp(HEADER + name + b"\0\1\0\1")
    assert (response[:2], response[3] & 0x0F) == (HEADER[:2], FORMERR)
    records = (name + b"\0\1\0\1\0\0\0\0" + len(name).to_bytes(2) + name) * 3
    response = server.query_udp(b"\x12\x34\1\0\0\1\0\3\0\0\0\0" + GOOD[12:] + records)
    assert response[3] & 0x0F in (0, FORMERR)
    assert is_healthy(server)


def test_query_with_an_excessive_record_count_gets_formerr(server: Server) -> None:
    response = server.query_udp(
        b"\x12\x34\1\0\0\1\xff\xff\0\0\0\0" + GOOD[12:] + (b"\xc0\x0c\0\1\0\1\0\0\0\0\0\0") * 300
    )
    assert response[3] & 0x0F == FORMERR


def test_unsupported_opcode_class_or_question_count_gets_an_error_rcode(server: Server) -> None:
    for offset, value, code in ((2, 0x28, NOTIMP), (5, 2, NXDOMAIN), (5, 0, FORMERR), (len(GOOD) - 1, 3, REFUSED)):
        response = server.query_udp(GOOD[:offset] + bytes((value,)) + GOOD[offset + 1 :])
        assert (response[:2], response[2] & 0x80, response[3] & 0x0F) == (GOOD[:2], 0x80, code)


def test_unsupported_edns_version_gets_badvers_with_version_0(server: Server) -> None:
    newer_version = WITH_OPT[: len(GOOD) + 6] + b"\1" + WITH_OPT[len(GOOD) + 7 :]
    response = DNSRecord.parse(server.query_udp(newer_version))
    assert (response.header.rcode, response.rr, response.ar[0].ttl >> 16) == (0, [], 0x100)


def test_message_with_the_qr_bit_set_gets_no_response(server: Server) -> None:
    with pytest.raises(TimeoutError):
        server.query_udp(GOOD[:2] + b"\x81" + GOOD[3:], timeout_s=0.2)


def test_the_edns_version_is_found_behind_other_additional_records(server: Server) -> None:
    query = DNSRecord.parse(GOOD)
    query.add_ar(*RR.fromZone("other. 1 A 192.0.2.1"), EDNS0(version=1))
    response = DNSRecord.parse(server.query_udp(query.pack()))
    assert (response.rr, [(opt.edns_rcode, opt.edns_ver) for opt in response.ar]) == ([], [(1, 0)])
