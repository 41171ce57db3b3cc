"""The manual's table for downgrades keeps up with the version of the code."""

from __future__ import annotations

import re
from pathlib import Path

from core.version import VERSION

NOTES = Path(__file__).parents[2] / "docs" / "reference" / "version-notes.md"
OLDEST_MINOR = 4
"""The last row, that of 0.4, also covers all earlier releases."""


def test_downgrade_table_has_a_row_for_each_earlier_release_newest_first() -> None:
    major, minor, _ = VERSION.split(".")
    assert major == "0", "list the releases of the earlier major version here"
    earlier = [f"0.{number}" for number in reversed(range(OLDEST_MINOR, int(minor)))]

    table = NOTES.read_text("utf-8").partition("\n## To an older version\n")[2]
    assert re.findall(r"^\| (\d+\.\d+) \| [^|]", table, re.MULTILINE) == earlier
