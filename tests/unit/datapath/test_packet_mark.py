"""Checks that the firewall rules and the eBPF programs agree on the bits of the packet mark."""

import re
from pathlib import Path

from datapath import packet_mark

HEADER = Path(packet_mark.__file__).parent / "bpf" / "packet_mark.h"
DEFINITION = re.compile(r"^#define (\w+) (.+)$", re.MULTILINE)


def test_python_and_c_define_the_same_bits() -> None:
    in_python = {name: value for name, value in vars(packet_mark).items() if name.isupper()}
    in_c = {name: int(value, 0) for name, value in DEFINITION.findall(HEADER.read_text())}
    assert in_python
    assert in_c == in_python
