"""Tests that encoding a document in pieces does not change its text."""

from json import JSONEncoder

import pytest

from adapters.agent.http.json_pieces import COMPACT, SPACED, json_in_pieces


@pytest.mark.parametrize("encoder", [SPACED, COMPACT])
def test_text_is_the_same_at_any_depth(encoder: JSONEncoder) -> None:
    document = {'a "key"\n': [{"é": (1, None), "empty": {}}, [], "text"], "number": 1.5}
    assert {json_in_pieces(document, depth, encoder) for depth in range(6)} == {encoder.encode(document)}
