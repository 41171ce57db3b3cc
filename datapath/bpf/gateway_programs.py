"""Loads and attaches the programs of `gateway_guard.bpf.c`, and writes their maps. Every function can raise OSError.

They share nothing with the overlay's programs. Their filters come after those of `secondary_interfaces` on the same
hooks, and have another prefix, so that neither module takes the other's for its own.
"""

import errno
import os
import struct
from collections.abc import Iterable
from pathlib import Path

from datapath.bpf import elf, syscall, tc_filters
from datapath.bpf.policy_maps import KEY, packed_address
from datapath.netlink import changes

OBJECT = elf.OBJECT.with_name("gateway_guard.bpf.o")
Hooks = tuple[tuple[int, str], ...]
PORT_HOOKS: Hooks = ((tc_filters.EGRESS, "to_port"), (tc_filters.INGRESS, "from_port"))
"""Another program's `ingress` qdisc puts both filters on one hook, where the second replaces the first."""
BRIDGE_HOOKS: Hooks = ((tc_filters.INGRESS, "to_bridge"),)
NAME_PREFIX = "weave-gwbridge:"
PRIORITY = tc_filters.PRIORITY + 1
BINDING = struct.Struct("<6s2xII")
"""`struct binding`."""
AFTER_MAC = b"\xff" * 10


class GatewayPrograms:
    """The loaded programs, with maps that are empty at first. Attached programs keep both after `close`."""

    def __init__(self) -> None:
        """Raises: also InvalidObjectFile."""
        self._maps: dict[str, int] = {}
        self._programs: dict[str, int] = {}
        source = read_object()
        syscall.raise_memory_limit()
        try:
            for it in source.maps:
                shape = (it.kind, it.key_size, it.value_size, it.max_entries, it.flags)
                self._maps[it.name] = syscall.map_create(*shape, it.name)
            for spec in source.programs:
                self._programs[spec.name] = syscall.prog_load(self.linked(spec), spec.name)
        except OSError:
            self.close()
            raise

    def close(self) -> None:
        """Close all descriptors."""
        for fds in (self._programs, self._maps):
            while fds:
                os.close(fds.popitem()[1])

    def linked(self, spec: elf.ProgramSpec) -> bytes:
        """Return the instructions of a program, for these maps."""
        return spec.linked(self._maps)

    def attach(self, index: int, hooks: Hooks) -> None:
        """Attach programs to a device, unless they are there. Those of an earlier agent are replaced atomically."""
        if missing := self._missing(index, hooks):
            changes.ensure_clsact(index)
            for parent, name in missing:
                fd = self._programs[name]
                changes.replace_bpf_filter(index, parent, tc_filters.HANDLE, PRIORITY, NAME_PREFIX + name, fd)
            if self._missing(index, hooks):
                raise OSError(errno.EBUSY, "another program's ingress qdisc is in the way; it must use clsact")

    def add_device(self, index: int) -> None:
        """Put the bindings of a device into force, until the kernel deletes it."""
        syscall.map_update(self._maps["devices"], KEY.pack(index), KEY.pack(index))

    def remove_device(self, index: int) -> None:
        """Forget a device that has left the bridge."""
        syscall.map_delete(self._maps["devices"], KEY.pack(index))

    def bind(self, index: int, mac: str, addresses: Iterable[str], *, is_bridge: bool) -> None:
        """Reserve a MAC address and IP addresses for a device."""
        for key in _keys(mac, addresses):
            syscall.map_update(self._maps["bindings"], key, BINDING.pack(_packed_mac(mac), index, is_bridge))

    def unbind(self, mac: str, addresses: Iterable[str]) -> None:
        """Free a MAC address and IP addresses."""
        for key in _keys(mac, addresses):
            syscall.map_delete(self._maps["bindings"], key)

    def _missing(self, index: int, hooks: Hooks) -> Hooks:
        return tuple(
            (parent, name)
            for parent, name in hooks
            if not tc_filters.runs(index, parent, name, self._programs[name], prefix=NAME_PREFIX)
        )


def read_object(path: Path = OBJECT) -> elf.Object:
    """Read the object file. Raises: also InvalidObjectFile."""
    return elf.read(path, tuple(name for _, name in (*PORT_HOOKS, *BRIDGE_HOOKS)))


def detach(index: int) -> bool:
    """Detach the programs from a device, in any version; return whether it had any."""
    hooks = (tc_filters.INGRESS, tc_filters.EGRESS)
    parents = [parent for parent in hooks if tc_filters.attached(index, parent, prefix=NAME_PREFIX)]
    for parent in parents:
        changes.remove_bpf_filter(index, parent, tc_filters.HANDLE, PRIORITY)
    return bool(parents)


def _keys(mac: str, addresses: Iterable[str]) -> tuple[bytes, ...]:
    return (_packed_mac(mac) + AFTER_MAC, *map(packed_address, addresses))


def _packed_mac(mac: str) -> bytes:
    return bytes.fromhex(mac.replace(":", ""))
