"""Tests the neighbour cache limits in a guest kernel, because they apply to the whole machine."""

import json
from pathlib import Path

import pytest

from tests.support import guest

pytestmark = [
    pytest.mark.nightly("boots a guest kernel"),
    pytest.mark.skipif(bool(guest.why_no_guest()), reason=guest.why_no_guest()),
]


def test_neighbour_cache_limits_grow_with_containers_and_are_never_lowered(tmp_path: Path) -> None:
    print(guest.run(Path(__file__).with_name("neighbour_table_in_guest.py"), tmp_path))
    assert json.loads((tmp_path / "seen.json").read_text()) == [["", 128, 16384, 50000], ["", 128, 32768, 65536]]
