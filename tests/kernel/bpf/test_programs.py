"""Tests how the agent maintains the eBPF maps, in a real kernel."""

import struct
from contextlib import closing
from unittest.mock import patch

from datapath.bpf import syscall
from datapath.bpf.programs import Programs
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = NEEDS_PRIVILEGES


def test_forgetting_an_interface_takes_few_system_calls_however_many_macs_were_learned() -> None:
    """The map keeps the addresses of containers that have long left other hosts, until it is full."""
    gone, other, peer = 7, 8, 7
    places = [(0, gone), (0, other), *[(peer, 0)] * 40_000, (0, gone)]
    with closing(Programs(None)) as programs:
        for number, place in enumerate(places):
            syscall.map_update(programs._maps["macs"], struct.pack("<Q", number << 8), struct.pack("<II", *place))
        with patch.object(syscall, "_call", wraps=syscall._call) as call:
            programs.forget_interface(gone)
        remaining = list(programs.macs().values())
    assert (remaining.count((None, gone)), remaining.count((None, other)), len(remaining)) == (0, 1, 40_001)
    assert call.call_count < 20
