"""Tests that facts of other versions are parsed, and that malformed ones are not."""

import msgpack
import pytest

from core.facts.types import NAMES, LinkRecord, parse

LINK = LinkRecord("10.0.0.9:6783", True, True, "fastdp")
FIELDS = {"address": "10.0.0.9:6783", "outbound": True, "established": True, "transport": "fastdp"}


def test_optional_fields_may_be_missing_and_unknown_ones_are_ignored() -> None:
    assert parse(NAMES[LinkRecord], msgpack.packb({**FIELDS, "of a later version": [1]})) == LINK


@pytest.mark.parametrize(
    "body",
    [
        pytest.param(b"", id="empty"),
        pytest.param(msgpack.packb(FIELDS)[:-1], id="truncated"),
        pytest.param(msgpack.packb(list(FIELDS.values())), id="not a map"),
        pytest.param(msgpack.packb({"address": "10.0.0.9:6783"}), id="missing fields"),
        pytest.param(msgpack.packb({**FIELDS, "outbound": "yes"}), id="wrong type"),
        pytest.param(b"\x91" * 5_000, id="deeply nested"),
    ],
)
def test_malformed_body_is_parsed_as_none(body: bytes) -> None:
    assert parse(NAMES[LinkRecord], body) is None


def test_unknown_version_of_a_kind_is_parsed_as_none() -> None:
    assert parse(f"{NAMES[LinkRecord]}9", msgpack.packb(FIELDS)) is None
