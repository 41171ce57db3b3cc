"""Makes the maps of connections so small that a test can fill them many times."""

import os
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from datapath.bpf import flow_capacity

CAPACITY = 1_024


@contextmanager
def small_connection_maps() -> Iterator[None]:
    """Give newly loaded programs maps of `CAPACITY`, and pin this thread and new ones to one CPU.

    Each CPU reserves up to 128 entries of an LRU map, and other CPUs do not evict those that it has just written.
    """
    cpus = os.sched_getaffinity(0)
    os.sched_setaffinity(0, [max(cpus)])
    try:
        with pytest.MonkeyPatch.context() as monkeypatch:
            monkeypatch.setattr(flow_capacity, "of_this_host", lambda _: CAPACITY)
            yield
    finally:
        os.sched_setaffinity(0, cpus)
