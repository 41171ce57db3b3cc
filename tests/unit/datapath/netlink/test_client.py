"""Tests netlink dumps that are interrupted by concurrent changes."""

import errno
import os
import socket
import struct
from collections.abc import Iterator

import pytest
from pyroute2.netlink.rtnl import RTM_GETLINK, RTM_NEWLINK

from datapath.netlink import client, interfaces
from datapath.netlink.client import DONE, DUMPS_MAX, ERROR, INTERRUPTED


class ChangingKernel:
    """A fake kernel that returns a different dump for each request, and flags all but the last as interrupted."""

    def __init__(self, *lists: tuple[bytes, ...], is_consistent_at_last: bool = True) -> None:
        self.requests = 0
        self._lists = lists
        self._is_consistent_at_last = is_consistent_at_last

    def answers(self, family: int, kind: int, flags: int, body: bytes) -> Iterator[tuple[int, int, bytes]]:
        number = min(self.requests, len(self._lists) - 1)
        self.requests += 1
        is_consistent = self._is_consistent_at_last and number == len(self._lists) - 1
        for item in self._lists[number]:
            yield RTM_NEWLINK, 0, item
        yield DONE, 0 if is_consistent else INTERRUPTED, b""


def link(index: int, name: str) -> bytes:
    text = name.encode() + b"\0"
    attribute = struct.pack("=HH", 4 + len(text), interfaces.IFLA_IFNAME) + text + bytes(-len(text) % 4)
    return interfaces.IFINFOMSG.pack(socket.AF_UNSPEC, 0, index, 1, 0) + attribute


def test_interrupted_dump_is_retried(monkeypatch: pytest.MonkeyPatch) -> None:
    kernel = ChangingKernel((link(1, "lo"),), (link(1, "lo"), link(7, "late")))
    monkeypatch.setattr(client, "_answers", kernel.answers)
    assert [item.name for item in interfaces.interfaces()] == ["lo", "late"]
    assert kernel.requests == 2


def test_dump_that_is_always_interrupted_returns_the_union_of_all_attempts(monkeypatch: pytest.MonkeyPatch) -> None:
    kernel = ChangingKernel((link(1, "lo"), link(2, "missed later")), (link(1, "lo"),), is_consistent_at_last=False)
    monkeypatch.setattr(client, "_answers", kernel.answers)
    result = client.dump(socket.NETLINK_ROUTE, RTM_GETLINK, b"")
    assert kernel.requests == DUMPS_MAX, "retries are bounded"
    assert not result.is_consistent
    kernel.requests = 0
    monkeypatch.setattr(interfaces, "is_there", lambda index: True)
    assert [item.name for item in interfaces.interfaces()] == ["lo", "missed later"]


def test_deleted_interfaces_are_omitted_from_an_inconsistent_dump(monkeypatch: pytest.MonkeyPatch) -> None:
    kernel = ChangingKernel((link(1, "lo"), link(2, "gone")), (link(1, "lo"),), is_consistent_at_last=False)
    monkeypatch.setattr(client, "_answers", kernel.answers)
    monkeypatch.setattr(interfaces, "is_there", lambda index: index == 1)
    assert [item.name for item in interfaces.interfaces()] == ["lo"]


def test_addresses_of_an_interface_are_never_taken_from_an_inconsistent_dump(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(client, "_answers", ChangingKernel((), is_consistent_at_last=False).answers)
    with pytest.raises(BlockingIOError, match="interrupted"):
        interfaces.addresses(1)


def test_truncated_response_is_an_error(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(client, "RECEIVE_SIZE", 64)
    with pytest.raises(OSError, match="exceeds"):
        interfaces.find("lo")


@pytest.mark.parametrize("number", [errno.EPERM, errno.ENOBUFS])
def test_error_code_in_nlmsg_done_is_raised(number: int) -> None:
    with pytest.raises(OSError, match=os.strerror(number)):
        client._raise_error(DONE, struct.pack("=i", -number))
    client._raise_error(DONE, struct.pack("=i", 0))
    client._raise_error(DONE, b"")


@pytest.mark.parametrize(("kind", "repeated"), [(ERROR, bytes(client.HEADER_SIZE)), (DONE, b"")])
def test_error_includes_the_extended_ack_message_of_the_kernel(kind: int, repeated: bytes) -> None:
    text = client.attribute(client.ERROR_TEXT, b"Requested AEAD algorithm not found\0")
    with pytest.raises(OSError, match="Requested AEAD algorithm not found") as caught:
        client._raise_error(kind, struct.pack("=i", -errno.ENOSYS) + repeated + text)
    assert caught.value.errno == errno.ENOSYS
    with pytest.raises(FileNotFoundError, match="No such file"):
        client._raise_error(kind, struct.pack("=i", -errno.ENOENT) + repeated)


def test_loopback_interface_is_found_in_the_real_kernel() -> None:
    loopback = interfaces.find("lo")
    assert loopback is not None
    assert loopback in interfaces.interfaces()
    assert interfaces.find_by_index(loopback.index) == loopback
    assert interfaces.find("no-such-device") is None
