"""Checks that the agent's image has every file that `pip install` installs, except the simulator and documentation."""

from __future__ import annotations

import rootfs

NON_RUNTIME_SUFFIXES = (".h", ".md", ".sh")


def test_the_image_has_all_files_that_an_agent_reads() -> None:
    needed = {path for path in rootfs.project_files() if path.relative_to(rootfs.ROOT).parts[0] != "sim"}
    missing = sorted(needed - set(rootfs.sources()))
    assert [path for path in missing if path.suffix not in NON_RUNTIME_SUFFIXES] == []
