"""Tests the well-formed queries that the fast path leaves. `test_hostile_queries.py` has the malformed ones."""

import pytest
from dnslib import RR, DNSRecord

from adapters.dns_server.slow_path import OTHERS_MAX, reply_to
from tests.unit.adapters.dns_server.in_process import result_of, table_with_web


def reply(name: str, *, dns_class: str = "IN", extra: int = 0) -> bytes | None:
    query = DNSRecord.question(name, "A", dns_class)
    query.add_ar(*RR.fromZone("other. 1 A 192.0.2.1") * extra)
    return reply_to(bytes(query.pack()), table_with_web(), is_tcp=False)


def test_query_for_any_class_is_answered_as_one_for_the_internet() -> None:
    assert result_of(reply("web.weave.local", dns_class="*")) == "10.32.0.1"


@pytest.mark.parametrize(("extra", "expected"), [(OTHERS_MAX, "10.32.0.1"), (OTHERS_MAX + 1, "FORMERR")])
def test_additional_records_are_ignored_up_to_a_limit(extra: int, expected: str) -> None:
    assert result_of(reply("web.weave.local", extra=extra)) == expected


def test_external_name_is_left_to_the_caller() -> None:
    assert reply("example.com", extra=1) is None
