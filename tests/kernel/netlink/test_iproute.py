"""Tests how pyroute2 requests fail, time out, and stay in their network namespace."""

import asyncio
import errno
import gc
import os
import time

import pytest
from pyroute2 import AsyncIPRoute
from pyroute2.netlink.exceptions import NetlinkDecodeError, NetlinkDumpInterrupted

from datapath import kernel_errors
from datapath.netlink import changes, client, iproute
from tests.kernel.new_namespace import ETH0, in_new_namespace, show
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = NEEDS_PRIVILEGES


@in_new_namespace
def test_errors_have_the_code_and_the_message_of_the_kernel() -> None:
    with pytest.raises(FileExistsError):
        changes.add_link("eth0", "bridge")
    with pytest.raises(OSError, match=r"(?i)mtu greater than") as caught:
        changes.set_link(ETH0, mtu=1 << 20)
    assert caught.value.errno == errno.EINVAL


@pytest.mark.parametrize(
    ("error", "number"), [(NetlinkDumpInterrupted(), errno.EAGAIN), (NetlinkDecodeError(ValueError()), errno.EPROTO)]
)
@in_new_namespace
def test_pyroute2_errors_are_mapped_to_operating_errors_with_an_errno(error: Exception, number: int) -> None:
    async def fail(_: object) -> None:
        raise error

    with pytest.raises(kernel_errors.OPERATING_ERRORS) as caught:
        iproute.run(fail)
    assert kernel_errors.number_of(caught.value) == number


@in_new_namespace
def test_a_missing_response_times_out(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(client, "TIMEOUT_S", 0)
    with pytest.raises(BlockingIOError, match="no netlink response"):
        iproute.run(lambda _: asyncio.Event().wait())


@in_new_namespace
def test_a_change_that_stalls_beyond_the_timeout_is_reported_as_it_ended(monkeypatch: pytest.MonkeyPatch) -> None:
    """The kernel waits for the RTNL lock inside `send`."""
    send = AsyncIPRoute.send

    def stalled(*args: object) -> object:
        time.sleep(2 * client.TIMEOUT_S)
        return send(*args)

    with monkeypatch.context() as patch:
        patch.setattr(client, "TIMEOUT_S", 0.1)
        patch.setattr(AsyncIPRoute, "send", stalled)
        changes.add_link("br0", "bridge")
        with pytest.raises(FileExistsError):
            changes.add_link("br0", "bridge")
    assert show("ip link show br0")


@in_new_namespace
def test_a_change_inside_an_event_loop_stays_in_the_namespace() -> None:
    async def change() -> None:
        changes.add_link("br0", "bridge")

    asyncio.run(change())
    assert show("ip link show br0")


@in_new_namespace
def test_no_socket_outlives_a_request() -> None:
    """A leaked socket would keep the namespace of a removed container alive."""
    gc.disable()
    try:
        before = set(os.listdir("/proc/self/fd"))
        changes.set_link(ETH0, mtu=1400)
        with pytest.raises(OSError, match=os.strerror(errno.ENODEV)):
            changes.delete_link(999)
        assert set(os.listdir("/proc/self/fd")) <= before
    finally:
        gc.enable()
