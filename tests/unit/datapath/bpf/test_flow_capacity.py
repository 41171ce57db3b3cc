"""Tests that the map of flows shrinks with the host's memory, but never below the kernel's conntrack table."""

from pathlib import Path

import pytest

from datapath.bpf import flow_capacity

FULL = 131_072
OLD_KERNEL, NEW_KERNEL = "5.10.0-28-amd64", "6.1.0-18-amd64"


@pytest.mark.parametrize(
    ("memory_mib", "kernel", "conntrack_max"),
    [
        (512, OLD_KERNEL, 16_384),
        (1024, OLD_KERNEL, 32_768),
        (1024, NEW_KERNEL, 8_192),
        (1025, NEW_KERNEL, 65_536),
        (4096, OLD_KERNEL, 65_536),
        (4097, NEW_KERNEL, 262_144),
    ],
)
def test_capacity_follows_the_default_of_conntrack(memory_mib: int, kernel: str, conntrack_max: int) -> None:
    capacity = flow_capacity.for_memory(memory_mib << 20, kernel, FULL)
    assert min(conntrack_max, FULL) <= capacity <= min(2 * conntrack_max, FULL)


@pytest.mark.parametrize(
    ("meminfo", "capacity"),
    [(b"MemTotal:        2010000 kB\nMemFree:  9 kB\n", 65_536), (None, FULL), (b"", FULL), (b"MemTotal: \xff", FULL)],
)
def test_the_map_shrinks_only_if_the_memory_is_known(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, meminfo: bytes | None, capacity: int
) -> None:
    monkeypatch.setattr(flow_capacity, "MEMINFO", tmp_path / "meminfo")
    if meminfo is not None:
        flow_capacity.MEMINFO.write_bytes(meminfo)
    assert flow_capacity.of_this_host(FULL) == capacity
