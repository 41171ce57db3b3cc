"""Checks the table of features in `CONTRIBUTING.md` against the source tree."""

import re
from pathlib import Path

ROOT = Path(__file__).parents[2]
PAGE = ROOT / "CONTRIBUTING.md"
INSTALLED_PACKAGES = ("adapters", "core", "crdt", "datapath", "sim")
SOURCE_SUFFIXES = (".py", ".c", ".mjs")
PATH = re.compile(r"`([\w.]+/[\w./*]*)`")
FILE_NAME = re.compile(r"`([\w.]+\.\w+)`")
WITH_SUBDIRECTORIES = "**"


def test_every_source_directory_is_in_the_table() -> None:
    files = [path for package in INSTALLED_PACKAGES for path in (ROOT / package).rglob("*")]
    directories = {path.parent for path in files if path.suffix in SOURCE_SUFFIXES and path.name != "__init__.py"}
    listed = paths_in_table()
    missing = [directory for directory in directories if not any(covers(entry, directory) for entry in listed)]
    assert sorted(str(directory.relative_to(ROOT)) for directory in missing) == []


def test_every_path_in_the_table_exists() -> None:
    missing = [entry for entry in paths_in_table() if not (ROOT / entry.removesuffix(WITH_SUBDIRECTORIES)).exists()]
    assert missing == []


def test_every_file_name_in_a_row_stands_for_one_file_of_its_directories() -> None:
    named = [(name, row) for row in table().splitlines() for name in FILE_NAME.findall(row)]
    assert named
    assert [name for name, row in named if len(files_of_row(name, row)) != 1] == []


def table() -> str:
    """Return the page's first table."""
    paragraphs = PAGE.read_text("utf-8").split("\n\n")
    return next(paragraph for paragraph in paragraphs if paragraph.startswith("|"))


def paths_in_table() -> list[str]:
    """Return the directories and files that the table names."""
    return PATH.findall(table())


def files_of_row(name: str, row: str) -> set[Path]:
    """Return the files with a name in the directories of a row."""
    return {path for entry in PATH.findall(row) for path in ROOT.glob(f"{entry.removesuffix('/')}/{name}")}


def covers(entry: str, directory: Path) -> bool:
    """Return whether an entry of the table stands for a directory."""
    if entry.endswith(WITH_SUBDIRECTORIES):
        return directory.is_relative_to(ROOT / entry.removesuffix(WITH_SUBDIRECTORIES))
    return directory == ROOT / entry
