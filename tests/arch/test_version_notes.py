"""The manual's version notes keep up with the version of the code."""

from __future__ import annotations

import re
from pathlib import Path

from core.version import VERSION
from tests.support import releases

REFERENCE = Path(__file__).parents[2] / "docs" / "reference"
NOTES = REFERENCE / "version-notes.md"
OLDER_NOTES = REFERENCE / "older-version-notes.md"
RECENT_RELEASES = 3
"""The number of releases that the notes cover. The steps for all others are in the older notes."""
OLDEST_MINOR = 4
"""The last section, that of 0.4, also covers all earlier releases."""


def earlier_versions() -> list[str]:
    """Return the versions from the previous one down to 0.4, without their patch numbers."""
    major, minor, _ = VERSION.split(".")
    assert major == "0", "list the releases of the earlier major version here"
    return [f"0.{number}" for number in reversed(range(OLDEST_MINOR, int(minor)))]


def versions_in_headings(page: Path, direction: str) -> list[str]:
    return re.findall(rf"^#+ {direction} (\d+\.\d+) or earlier\n\n[^#\n]", page.read_text("utf-8"), re.MULTILINE)


def test_each_earlier_release_has_steps_for_a_downgrade_newest_first() -> None:
    earlier = earlier_versions()
    assert versions_in_headings(NOTES, "To") == earlier[:RECENT_RELEASES]
    assert versions_in_headings(OLDER_NOTES, "To") == earlier[RECENT_RELEASES:]


def test_the_notes_have_upgrade_steps_only_for_the_last_three_releases() -> None:
    assert set(versions_in_headings(NOTES, "From")) <= set(earlier_versions()[:RECENT_RELEASES])


def test_the_notes_give_the_commit_of_each_earlier_release() -> None:
    commits = dict(re.findall(r"^\| (\d+\.\d+\.\d+)(?: †)? \| `(\w+)` \|$", NOTES.read_text("utf-8"), re.MULTILINE))
    assert {f"{version}.0" for version in earlier_versions()} <= commits.keys()

    tested = {
        name.removeprefix("VERSION_").replace("_", "."): commit
        for name, commit in vars(releases).items()
        if name.startswith("VERSION_")
    }
    assert tested.items() <= commits.items()
