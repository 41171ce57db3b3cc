"""Measures the physical memory of a group of processes, counting a page that they share once.

The proportional set size would divide the pages of Python and its libraries among all processes of the machine,
including those of its other simulated hosts. Source: Linux's Documentation/admin-guide/mm/pagemap.rst.
"""

import array
import mmap
import os
from collections.abc import Iterable, Iterator
from pathlib import Path

ENTRY_SIZE = 8
IS_PRESENT, FRAME_MASK = 1 << 63, (1 << 55) - 1


def distinct_mib(pids: Iterable[int]) -> float:
    """Return the size of the pages that any of these processes has in memory."""
    frames = {frame for pid in pids for frame in _frames_of(pid)}
    assert frames != {0}, "only root can read the page frame numbers"
    return len(frames) * mmap.PAGESIZE / (1 << 20)


def _frames_of(pid: int) -> Iterator[int]:
    with open(f"/proc/{pid}/pagemap", "rb", buffering=0) as pagemap:
        for line in Path(f"/proc/{pid}/maps").read_text().splitlines():
            span, mode, *_ = line.split()
            if not mode.startswith("r"):
                # Reserved address space can be huge, and has no pages.
                continue
            first, end = (int(text, 16) // mmap.PAGESIZE for text in span.split("-"))
            entries = array.array("Q", os.pread(pagemap.fileno(), (end - first) * ENTRY_SIZE, first * ENTRY_SIZE))
            yield from (entry & FRAME_MASK for entry in entries if entry & IS_PRESENT)
