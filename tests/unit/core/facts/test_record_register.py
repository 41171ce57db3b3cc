"""Tests which concurrent definitions of a service are a conflict."""

from dataclasses import replace

import pytest

from core.facts.record_register import RecordRegister
from core.facts.types import ServiceRecord
from core.types import PeerName

A, B = PeerName("7e:00:00:00:00:0a"), PeerName("7e:00:00:00:00:0b")
EXPORT = ServiceRecord("site", 0, "export", "tcp", 8080, (), ("web:80", "spare:80"), (), "tcp", 1_000)


@pytest.mark.parametrize(
    ("change", "is_conflict"),
    [
        ({"kind": "import"}, True),
        ({"kind": ""}, True),
        ({"protocol": "udp"}, True),
        ({"port": 8081}, True),
        ({"hosts": (A,)}, True),
        ({"targets": ("web:80",)}, True),
        ({"check": "none"}, True),
        ({"network": "shop_default"}, True),
        ({}, False),
        ({"targets": ("spare:80", "web:80")}, False),
        ({"former": ("old:80",)}, False),
        ({"projects": ("web:80 shop",)}, False),
        ({"at_ms": 2_000}, False),
    ],
    ids=str,
)
def test_concurrent_definitions_conflict_if_the_operator_has_set_something_else(
    change: dict, is_conflict: bool
) -> None:
    nothing_seen = RecordRegister[ServiceRecord]({})
    records = {A: nothing_seen.successor(EXPORT, A), B: nothing_seen.successor(replace(EXPORT, **change), B)}
    assert bool(RecordRegister(records).losers) == is_conflict
