"""Tests the truncation of DNS responses, by parsing the results with dnslib."""

import random

import pytest
from dnslib import NS, QTYPE, RR, SOA, A, DNSRecord
from dnslib.dns import EDNS0

from adapters.dns_server.truncation import truncate, udp_size


def make_response(answers: int, authorities: int = 0, additionals: int = 0, *, flags: str | None = None) -> bytes:
    """Return a response with these record counts. With `flags`, the additional section starts with an OPT record."""
    reply = DNSRecord.question("Many.example.com").reply()
    for number in range(answers):
        reply.add_answer(RR("Many.example.com", ttl=9, rdata=A(f"192.0.2.{number}")))
    for number in range(authorities):
        reply.add_auth(RR("example.com", QTYPE.NS, ttl=9, rdata=NS(f"ns{number}.example.com")))
    if flags is not None:
        reply.add_ar(EDNS0(udp_len=1_232, flags=flags))
    for number in range(additionals):
        reply.add_ar(RR(f"ns{number}.example.com", ttl=9, rdata=A(f"198.51.100.{number}")))
    return bytes(reply.pack())


def test_truncation_keeps_the_records_that_fit_and_sets_the_tc_bit() -> None:
    message = make_response(40, 2, 2)
    assert truncate(message, len(message)) == message
    truncated = DNSRecord.parse(truncate(message, 512))
    assert [str(record.rdata) for record in truncated.rr] == [f"192.0.2.{number}" for number in range(29)]
    assert (truncated.header.tc, truncated.auth, truncated.ar) == (1, [], [])
    assert str(truncated.q.qname) == "Many.example.com."


@pytest.mark.parametrize(
    ("message", "counts", "is_truncated"),
    [
        (make_response(20, 4, 10), (20, 4, 0), False),
        (make_response(20, 20, 4), (20, 0, 0), False),
        (make_response(20, 4, 10, flags=""), (20, 4, 1), False),
        # With the DO bit set, the response cannot be validated without its authority section.
        (make_response(20, 20, 4, flags="do"), (20, 0, 1), True),
        (make_response(40, flags=""), (29, 0, 1), True),
        (make_response(0, 40), (0, 0, 0), True),
    ],
)
def test_additional_and_authority_sections_are_dropped_before_answers(
    message: bytes, counts: tuple[int, int, int], is_truncated: bool
) -> None:
    truncated = truncate(message, 512)
    assert len(truncated) <= 512
    parsed = DNSRecord.parse(truncated)
    assert (len(parsed.rr), len(parsed.auth), len(parsed.ar)) == counts
    assert bool(parsed.header.tc) == is_truncated


def test_truncated_negative_response_keeps_its_soa_record() -> None:
    reply = DNSRecord.question("no.example.com").reply()
    reply.add_auth(RR("example.com", QTYPE.SOA, rdata=SOA("ns.example.com", "root.example.com", (1, 2, 3, 4, 5))))
    for number in range(40):
        reply.add_ar(RR(f"ns{number}.example.com", rdata=A("192.0.2.1")))
    parsed = DNSRecord.parse(truncate(bytes(reply.pack()), 512))
    assert (len(parsed.auth), parsed.header.tc) == (1, 0)


def test_malformed_response_is_still_truncated_to_the_size_limit() -> None:
    rng, good = random.Random(3), make_response(40, 2, 2, flags="do")
    for _ in range(2_000):
        message = bytearray(good)
        for _ in range(rng.randrange(1, 20)):
            message[rng.randrange(4, len(message))] = rng.randrange(256)
        assert len(truncate(bytes(message), 512)) <= 512
        head = good[: rng.randrange(12, 40)]
        assert len(truncate(head + rng.randbytes(600), 512)) <= 512


def test_edns_udp_size_defaults_to_512_and_is_clamped_to_512_to_4096() -> None:
    query = DNSRecord.question("example.com")
    assert udp_size(bytes(query.pack())) == 512
    for advertised, size in ((100, 512), (1_232, 1_232), (65_535, 4_096)):
        query.ar = [EDNS0(udp_len=advertised)]
        assert udp_size(bytes(query.pack())) == size
