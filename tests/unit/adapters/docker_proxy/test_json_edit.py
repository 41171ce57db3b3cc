"""Tests that JSON objects are edited in place, and are read as Docker's decoder reads them."""

import pytest

from adapters.docker_proxy.json_edit import DocumentError, JsonEdit


@pytest.mark.parametrize("text", ["", "[]", "{", '{"a"}', '{"a":}', '{"a":1,}', "{a:1}", '{"a":' + "[" * 100_000])
def test_body_that_is_not_a_json_object_is_rejected(text: str) -> None:
    with pytest.raises(DocumentError):
        JsonEdit(text)


def test_json_keys_match_case_insensitively_and_the_last_wins_as_in_go() -> None:
    document = JsonEdit('{"cmd":["a"],"CMD":["b"],"n":{"x":1}}')
    assert document.get("Cmd") == ["b"]
    document.set("Cmd", ["c"])
    part = document.part("N")
    part.set("y", 2)
    document.set("N", part)
    assert str(document) == '{"cmd":["a"],"CMD":["c"],"n":{"x":1,"y":2}}'
