"""Tests the parsing of the headers of frames from the TAP device, and the Internet checksum."""

import random

import pytest

from datapath.sleeve import frame
from datapath.sleeve.frame import L3_AT, TAGS_AT
from tests.unit.datapath.sleeve.sleeve_pair import small_frame, super_frame


def test_checksum_is_that_of_rfc_1071_also_for_an_odd_size() -> None:
    assert frame.checksum(bytes.fromhex("0001f203f4f5f6f7")) == 0xFFFF - 0xDDF2
    assert frame.checksum(b"\x12") == 0xFFFF - 0x1200
    assert frame.fold(0x1_FFFF) == 1, "the first carry causes another"


@pytest.mark.parametrize("tag", range(3))
def test_frame_that_lacks_any_tag_has_no_next_hop_and_is_not_changed(tag: int) -> None:
    data = bytearray(small_frame(random.Random(1), 60))
    data[TAGS_AT + 4 * tag] = 0
    view, before = memoryview(data), bytes(data)
    assert (frame.tags(view), frame.small_via(view), frame.replace_via(view, 1)) == (None, -1, False)
    assert data == before


@pytest.mark.parametrize(
    ("offset", "value"),
    [
        pytest.param(0, 0, id="no checksum offload"),
        pytest.param(1, 3, id="UDP fragmentation"),
        pytest.param(4, 0, id="segment size 0"),
        pytest.param(7, 0xFF, id="TCP header beyond the frame"),
        pytest.param(8, 6, id="checksum offset of UDP"),
        pytest.param(L3_AT - 2, 0x86, id="other EtherType"),
        pytest.param(L3_AT, 0x46, id="IP options over the TCP header"),
        pytest.param(L3_AT + 32, 0x40, id="short TCP header"),
    ],
)
def test_super_frame_with_inconsistent_headers_cannot_be_segmented(offset: int, value: int) -> None:
    data = bytearray(super_frame(bytes(1_000), 200))
    assert frame.template_size(memoryview(data)) == len(data) - 1_000
    data[offset] = value
    assert frame.template_size(memoryview(data)) == 0
