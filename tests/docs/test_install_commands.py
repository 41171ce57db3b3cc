"""Docker is a prerequisite. Debian's packages would remove those from Docker's own repository, and stop containers."""

import re
from pathlib import Path

ROOT = Path(__file__).parents[2]
INSTALLS_DOCKER = re.compile(
    r"(?:apt(?:-get)? install|^Depends:|^Recommends:|^Suggests:)[^`\n]* (?:docker|containerd)", re.M
)


def test_no_page_message_or_dependency_installs_docker() -> None:
    sources = (path for name in ("adapters", "bench", "demo", "packaging") for path in (ROOT / name).rglob("*.py"))
    files = (*ROOT.glob("*.md"), *(ROOT / "docs").rglob("*.md"), *sources)
    assert [file for file in files if INSTALLS_DOCKER.search(file.read_text("utf-8"))] == []
