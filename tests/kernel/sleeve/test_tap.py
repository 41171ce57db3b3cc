"""Tests how the sleeve opens its TAP device. `tests/kernel/devices/test_tap.py` has the device's owner and programs."""

import socket

import pytest

from datapath.netlink.interfaces import find
from datapath.sleeve.frame import NO_OFFLOAD
from datapath.sleeve.tap import is_gone, open_tap
from tests.kernel.new_namespace import in_new_namespace, run
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.timeouts import TIMEOUT_S

pytestmark = NEEDS_PRIVILEGES
ETHERTYPE = 0x88B5
FRAME = (b"\xff" * 6 + b"\2" * 6 + ETHERTYPE.to_bytes(2)).ljust(60, b"x")


@in_new_namespace
def test_missing_device_is_not_created() -> None:
    with pytest.raises(OSError, match=r"no interface|No such device"):
        open_tap("tap0")
    assert find("tap0") is None


@in_new_namespace
def test_frames_follow_a_virtio_header_and_only_a_deleted_device_is_gone() -> None:
    run("ip tuntap add tap0 mode tap")
    run("ip link set tap0 up")
    with open(open_tap("tap0"), "wb", buffering=0) as tap, socket.socket(socket.AF_PACKET, socket.SOCK_RAW) as capture:
        capture.bind(("tap0", ETHERTYPE))
        capture.settimeout(TIMEOUT_S)
        tap.write(NO_OFFLOAD + FRAME)
        assert capture.recv(100) == FRAME
        for command, expected in (("set tap0 down", False), ("del tap0", True)):
            run(f"ip link {command}")
            with pytest.raises(OSError, match="Errno") as caught:
                tap.write(NO_OFFLOAD + FRAME)
            assert is_gone(caught.value) == expected
