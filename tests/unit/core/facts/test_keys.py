"""Tests building and parsing the keys of replicated records. Parsers must accept any text, since peers can send any."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from core.facts import keys
from core.types import Address, PeerName, address_of

WEB = address_of("10.32.0.7")
PEER = PeerName("7e:00:00:00:00:02")
PARSERS = (
    keys.read_address_key,
    keys.read_attachment_key,
    keys.read_fence_key,
    keys.read_forgotten_key,
    keys.read_link_key,
    keys.read_name_key,
    keys.read_retired_key,
)


def test_fact_keys_survive_a_build_and_parse_round_trip() -> None:
    assert keys.read_address_key(keys.address_key("web", WEB)) == ("web", WEB)
    assert keys.read_address_key(keys.address_key("a/b", Address(5))) == ("a/b", 5)
    assert keys.read_attachment_key(keys.attachment_key("web", "ethwe")) == ("web", "ethwe")
    assert keys.read_fence_key(keys.fence_key(PEER)) == PEER
    assert keys.read_forgotten_key(keys.forgotten_key(PEER)) == PEER
    assert keys.read_link_key(keys.link_key(PEER)) == PEER
    assert keys.read_name_key(keys.name_key("c1", "Web.weave.local.", WEB)) == ("web.weave.local.", "c1")
    assert keys.read_retired_key(keys.retired_key(PEER)) == PEER
    assert keys.ring_key("f00d", WEB).startswith(keys.ring_prefix("f00d"))


@pytest.mark.parametrize("parser", PARSERS)
def test_key_of_another_fact_type_parses_to_empty_fields(parser: object) -> None:
    assert callable(parser)
    for key in ("", "x", "/", "foo/web/7", "self", "peer/self"):
        assert parser(key) in ("", ("", ""), ("", None))


@given(st.text() | st.sampled_from(["ip/", "att/", "dns/", "link/"]).flatmap(lambda kind: st.text().map(kind.__add__)))
def test_key_parsers_do_not_raise_on_arbitrary_text(key: str) -> None:
    for parser in PARSERS:
        parser(key)


def test_address_in_a_key_must_be_canonical_hexadecimal() -> None:
    for text in ("0x5", "+5", "05", "5_0", " 5", "A", "five", ""):
        assert keys.read_address_key(f"ip/web/{text}") == ("web", None)
