"""Makes the maps of connections so small that a test can fill them many times."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from datapath.bpf import flow_capacity

CAPACITY = 1_024
CPUS_MAX = 2
"""Each CPU that uses an LRU map reserves up to 128 of its entries."""


@contextmanager
def small_connection_maps() -> Iterator[None]:
    """Give newly loaded programs maps of `CAPACITY`, and limit this thread and new ones to `CPUS_MAX`."""
    cpus = os.sched_getaffinity(0)
    os.sched_setaffinity(0, sorted(cpus)[:CPUS_MAX])
    try:
        with pytest.MonkeyPatch.context() as monkeypatch:
            monkeypatch.setattr(flow_capacity, "of_this_host", lambda _: CAPACITY)
            yield
    finally:
        os.sched_setaffinity(0, cpus)
