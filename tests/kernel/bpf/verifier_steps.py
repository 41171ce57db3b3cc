"""Counts the instructions that the kernel's verifier processes to accept each eBPF program."""

import contextlib
import ctypes
import os
import re
import struct

from datapath.bpf import elf, syscall
from datapath.bpf.gateway_programs import GatewayPrograms, read_object
from datapath.bpf.programs import Programs

LIMIT = 1_000_000
"""`BPF_COMPLEXITY_LIMIT_INSNS`: the verifier rejects a program that needs more."""
BUDGET = LIMIT * 60 // 100
"""The count varies between kernel versions, and tests cover only some of them."""
LOG_STATISTICS, LOG_SIZE = 4, 4_096


def verifier_steps() -> dict[str, int]:
    """Load every program, and return the count by its name."""
    with contextlib.closing(Programs(None)) as overlay, contextlib.closing(GatewayPrograms()) as gateway:
        linked = {spec.name: overlay.linked(spec) for spec in elf.read().programs}
        linked |= {spec.name: gateway.linked(spec) for spec in read_object().programs}
        return {name: _steps_of(instructions) for name, instructions in linked.items()}


def program_names() -> list[str]:
    """Return the programs of all object files, in the order of `verifier_steps`."""
    return [spec.name for source in (elf.read(), read_object()) for spec in source.programs]


def _steps_of(instructions: bytes) -> int:
    code, licence = ctypes.create_string_buffer(instructions), ctypes.create_string_buffer(b"GPL")
    log = ctypes.create_string_buffer(LOG_SIZE)
    program = (syscall.PROG_TYPE_SCHED_CLS, len(instructions) // 8, ctypes.addressof(code), ctypes.addressof(licence))
    request = struct.pack("<IIQQIIQ", *program, LOG_STATISTICS, LOG_SIZE, ctypes.addressof(log))
    os.close(syscall.call(syscall.PROG_LOAD, request))
    count = re.search(rb"processed (\d+) insns", log.value)
    assert count, log.value
    return int(count[1])
