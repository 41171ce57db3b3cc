"""Only the modules that convert old data, or refuse old hosts, may know the releases."""

import re
from pathlib import Path

ROOT = Path(__file__).parents[2]
PURE = ("core", "crdt", "adapters/tools/compose")
AT_THE_EDGE = {
    "adapters/tools/compose/old_files.py",
    "core/compose/old_claims.py",
    "core/facts/old_records.py",
    "core/formats/versions.py",
    "core/mesh/connections/oldest_peer.py",
    "core/old_own_facts.py",
    "core/version.py",
}
RELEASE = re.compile(r"(?<![\w.])0\.\d+\.\d(?![\w.]*\d)|version_numbers")


def test_only_the_edge_names_a_release() -> None:
    files = (file for directory in PURE for file in (ROOT / directory).rglob("*.py"))
    naming = {str(file.relative_to(ROOT)) for file in files if RELEASE.search(file.read_text("utf-8"))}
    assert naming == AT_THE_EDGE
