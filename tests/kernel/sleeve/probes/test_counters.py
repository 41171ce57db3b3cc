"""Tests that the sleeve reads the packet counters of the eBPF programs on its TAP device."""

import os
import struct

import pytest

from datapath.bpf import syscall, tc_filters
from datapath.bpf.attach import attach_program
from datapath.bpf.programs import Programs
from datapath.sleeve.probes.counters import TRAFFIC, Counters, possible_cpus
from tests.kernel.new_namespace import ETH0, in_new_namespace
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = NEEDS_PRIVILEGES


@in_new_namespace
def test_packets_and_large_frames_are_summed_over_all_cpus_for_each_neighbour(programs: Programs) -> None:
    attach_program(ETH0, tc_filters.INGRESS, "tap_in", programs.fds["tap_in"])
    counters, cpus, maps = Counters("eth0"), possible_cpus(), tc_filters.attached_maps(ETH0)
    for short_id, sent in ((5, 1), (4095, 10)):
        syscall.map_update(maps[TRAFFIC], struct.pack("<I", short_id), struct.pack("<4Q", sent, 700, 800, 900) * cpus)
    for fd in maps.values():
        os.close(fd)
    assert counters.sent((5, 6)) == [(cpus, 800 * cpus), (0, 0)]
    assert [sent.packets for sent in counters.sent((4095, 6, 5))] == [10 * cpus, 0, cpus]


@pytest.mark.parametrize("device", ["eth0", "missing"])
@in_new_namespace
def test_device_without_our_program_fails_the_read_but_not_the_start(device: str) -> None:
    counters = Counters(device)
    with pytest.raises(FileNotFoundError, match="no program with counters"):
        counters.sent((5,))
