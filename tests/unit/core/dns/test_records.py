"""Tests which DNS records a request to remove records selects."""

import pytest

from core.dns.records import Record, Selection
from core.facts.causes import Cause, Reason
from core.facts.types import NameRecord, TextRecord
from core.types import address_of

ADDRESS, OTHER_ADDRESS = address_of("10.32.0.1"), address_of("10.32.0.2")
HOST = NameRecord("c1", "Web.weave.local.", ADDRESS, 1, Reason(Cause.DNS_ADD), 0)
TEXT = TextRecord("c1", "Web.weave.local.", ("text",), 1, 0)


@pytest.mark.parametrize(
    ("selection", "selected"),
    [
        (Selection(), [HOST, TEXT]),
        (Selection("c1", "web.weave.local."), [HOST, TEXT]),
        (Selection("c2", "web.weave.local."), []),
        (Selection("c1", "db.weave.local."), []),
        (Selection(addresses=(OTHER_ADDRESS, ADDRESS)), [HOST]),
        (Selection(addresses=(OTHER_ADDRESS,)), []),
        (Selection(kinds=(TextRecord,)), [TEXT]),
    ],
)
def test_record_is_selected_only_if_it_matches_every_field(selection: Selection, selected: list[Record]) -> None:
    assert list(filter(selection.has, (HOST, TEXT))) == selected
