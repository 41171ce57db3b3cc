"""Tests the size limits of a fact, and its contribution to the fingerprint of a stream."""

from dataclasses import replace

import pytest

from crdt.fact import FACT_BODY_SIZE_MAX, KEY_SIZE_MAX, KIND_SIZE_MAX, Fact, Origin, weigh

ANN = Origin("ann", 1)
FACT = Fact(1, "key", "kind.1", b"")


@pytest.mark.parametrize(
    ("fields", "is_accepted"),
    [
        ({"key": "k" * KEY_SIZE_MAX, "kind": "k" * KIND_SIZE_MAX, "body": bytes(FACT_BODY_SIZE_MAX)}, True),
        ({"key": "k" * (KEY_SIZE_MAX + 1)}, False),
        ({"key": "é" * (KEY_SIZE_MAX // 2 + 1)}, False),
        ({"key": ""}, False),
        ({"key": "a\0b"}, False),
        ({"kind": "k" * (KIND_SIZE_MAX + 1)}, False),
        ({"kind": "a\0b"}, False),
        ({"body": bytes(FACT_BODY_SIZE_MAX + 1)}, False),
    ],
)
def test_fact_beyond_a_limit_has_no_weight(fields: dict[str, object], is_accepted: bool) -> None:
    assert (weigh(ANN, replace(FACT, **fields)) is not None) == is_accepted


def test_hash_depends_on_every_field_and_tells_a_deletion_from_an_empty_body() -> None:
    edits = ({}, {"seq": 2}, {"key": "other"}, {"kind": "kind.2"}, {"body": b"-"}, {"body": None})
    assert len({weigh(ANN, replace(FACT, **edit)).hash for edit in edits}) == len(edits)


def test_cached_hash_is_not_reused_for_another_origin() -> None:
    assert weigh(ANN, FACT).hash != weigh(Origin("ann", 2), FACT).hash
