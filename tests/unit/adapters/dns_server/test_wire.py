"""Tests the helpers for the DNS wire format at their limits."""

import pytest
from dnslib import RCODE, DNSRecord

from adapters.dns_server import wire

HEADER = b"\x12\x34\1\0\0\1\0\0\0\0\0\0"


@pytest.mark.parametrize(
    ("labels", "is_valid"),
    [((), True), ((63,), True), ((64,), False), ((63, 63, 63, 61), True), ((63, 63, 63, 62), False)],
)
def test_question_may_have_labels_of_63_bytes_and_a_name_of_255(labels: tuple[int, ...], is_valid: bool) -> None:
    question = wire.name_bytes(".".join("a" * size for size in labels) + ".") + wire.A
    assert wire.question_of(HEADER + question + wire.OPT) == (question if is_valid else b"")


def test_failure_repeats_only_a_complete_question() -> None:
    query = HEADER + wire.name_bytes("Web.") + wire.A
    whole, cut = (DNSRecord.parse(wire.failure(data, wire.REFUSED)) for data in (query, query[:-1]))
    assert (str(whole.q.qname), cut.questions) == ("Web.", [])
    for header in (whole.header, cut.header):
        assert (header.id, header.qr, header.rd, header.rcode) == (0x1234, 1, 1, RCODE.REFUSED)


def test_only_whole_records_fit() -> None:
    first, second = wire.record(wire.A, 1, bytes(4)), wire.record(wire.AAAA, 1, bytes(16))
    fits = [wire.records_that_fit(first + second, limit) for limit in (15, 16, 43, 44)]
    assert fits == [(0, 0), (1, 16), (1, 16), (2, 44)]


def test_long_text_is_cut_to_what_its_length_byte_can_count() -> None:
    assert wire.text_data("x" * 300) == b"\xff" + b"x" * 255
