"""Tests that an error from the kernel or an external tool fails only one operation, and never escapes the driver."""

import errno
import json
import struct
import subprocess

import pytest

from core.kernel.objects import Bridge, ContainerVeth, KernelObject, Op, OpResult, Refused, RetryLater, Verb
from datapath.driver import KernelDriver, Operations
from datapath.kernel_errors import HINT, HINTS, TRANSIENT

BRIDGE = Bridge("weave", "02:00:00:00:00:01", 1376)
NON_OS_ERRORS: tuple[Exception, ...] = (
    RuntimeError("can't start new thread"),
    subprocess.TimeoutExpired("nft", 1),
    UnicodeDecodeError("utf-8", b"\xff", 0, 1, "invalid start byte"),
    json.JSONDecodeError("Expecting value", "", 0),
    KeyError("nftables"),
    struct.error("unpack requires a buffer of 4 bytes"),
)


class FailingDriver(KernelDriver):
    """A driver in which every operation fails with an error."""

    def __init__(self, error: Exception) -> None:
        super().__init__()

        def fail(_item: KernelObject) -> bool:
            raise error

        self.operations = dict.fromkeys(self.operations, Operations(fail, fail))


def result_of(error: Exception, item: KernelObject = BRIDGE, verb: Verb = Verb.CREATE) -> OpResult:
    return FailingDriver(error).execute(Op(verb, item))


@pytest.mark.parametrize("verb", Verb)
@pytest.mark.parametrize("number", sorted(errno.errorcode))
def test_every_errno_becomes_a_retry_or_a_refusal_of_that_operation(number: int, verb: Verb) -> None:
    result = result_of(OSError(number, "said"), verb=verb)
    if number in TRANSIENT:
        assert isinstance(result, RetryLater)
    else:
        assert isinstance(result, Refused)
        assert result.hint == HINTS.get(number, HINT)
    assert "bridge weave" in result.why
    assert "said" in result.why


@pytest.mark.parametrize("error", NON_OS_ERRORS, ids=lambda error: type(error).__name__)
def test_parse_timeout_and_thread_errors_fail_only_that_operation(error: Exception) -> None:
    result = result_of(error)
    assert isinstance(result, RetryLater | Refused)
    assert str(error).strip("'") in result.why


@pytest.mark.parametrize("error", [AssertionError("a bug"), TypeError("a bug"), AttributeError("a bug")])
def test_programming_errors_propagate_out_of_the_driver(error: Exception) -> None:
    with pytest.raises(type(error)):
        result_of(error)


def test_enoent_means_that_the_container_has_exited_only_for_container_objects() -> None:
    veth = ContainerVeth("c1", "ethwe", "vethwepl0000001", "/no/such/netns", "02:00:00:00:02:01", 1376)
    result = result_of(FileNotFoundError(errno.ENOENT, "no such file"), veth)
    assert isinstance(result, Refused)
    assert result.has_exited
    result = result_of(FileNotFoundError(errno.ENOENT, "no such file"))
    assert isinstance(result, Refused)
    assert not result.has_exited
