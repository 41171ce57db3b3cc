"""Tests loading eBPF programs: retries after a signal, RLIMIT_MEMLOCK on older kernels, and 32-bit systems."""

import errno
import os
import resource

import pytest

from datapath.bpf import syscall
from datapath.checks.kernel_features import missing_features


class InterruptedBpf:
    """A fake bpf(2) whose first calls are interrupted by a signal."""

    def __init__(self, times: int) -> None:
        self.calls = 0
        self._times = times

    def __call__(self, command: int, attributes: bytes) -> int:
        self.calls += 1
        if self.calls <= self._times:
            raise BlockingIOError(errno.EAGAIN, "try again")
        return 7


def test_program_load_is_retried_when_a_signal_interrupts_it(monkeypatch: pytest.MonkeyPatch) -> None:
    kernel = InterruptedBpf(syscall.LOADS_MAX - 1)
    monkeypatch.setattr(syscall, "call", kernel)
    assert syscall.prog_load(bytes(8), "trial") == 7


def test_program_load_gives_up_after_the_retry_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    kernel = InterruptedBpf(1_000)
    monkeypatch.setattr(syscall, "call", kernel)
    with pytest.raises(BlockingIOError):
        syscall.prog_load(bytes(8), "trial")
    assert kernel.calls == syscall.LOADS_MAX


@pytest.mark.parametrize(
    ("release", "maps_count_as_locked_memory"),
    [
        *(("5.4.0-90-generic", True), ("5.10.0-28-amd64", True), ("5.11", False), ("5.15.0", False)),
        *(("6.1.0", False), ("10.0.1", False), ("unknown", False)),
    ],
)
def test_kernels_before_5_11_charge_maps_to_rlimit_memlock(release: str, maps_count_as_locked_memory: bool) -> None:
    assert syscall.maps_count_as_locked_memory(release) is maps_count_as_locked_memory


class Limits:
    """The resource limits of a process, which can raise its hard limit only if `may_raise` is set."""

    def __init__(self, *, may_raise: bool) -> None:
        self.soft, self.hard = 65_536, 1 << 26
        self._may_raise = may_raise

    def get(self, _: int) -> tuple[int, int]:
        return self.soft, self.hard

    def set(self, _: int, limits: tuple[int, int]) -> None:
        if limits[1] != self.hard and not self._may_raise:
            raise ValueError("not allowed to raise maximum limit")
        self.soft, self.hard = limits


@pytest.mark.parametrize(("may_raise", "expected"), [(True, resource.RLIM_INFINITY), (False, 1 << 26)])
def test_rlimit_memlock_is_raised_as_far_as_permitted(
    monkeypatch: pytest.MonkeyPatch, may_raise: bool, expected: int
) -> None:
    limits = Limits(may_raise=may_raise)
    monkeypatch.setattr(syscall, "maps_count_as_locked_memory", lambda _: True)
    monkeypatch.setattr(resource, "getrlimit", limits.get)
    monkeypatch.setattr(resource, "setrlimit", limits.set)
    syscall.raise_memory_limit()
    assert limits.soft == expected


@pytest.mark.parametrize("machine", ["aarch64", "x86_64", "armv7l"])
def test_a_32_bit_process_is_refused_before_any_system_call(monkeypatch: pytest.MonkeyPatch, machine: str) -> None:
    monkeypatch.setattr("sys.maxsize", 2**31 - 1)
    monkeypatch.setattr("os.uname", lambda: os.uname_result(("Linux", "host", "6.1", "1", machine)))
    monkeypatch.setattr(syscall, "_libc", None)
    with pytest.raises(OSError, match="32-bit"):
        syscall.map_create(2, 4, 4, 1, 0, "probe")
    (problem,) = missing_features()
    assert f"32-bit program (the kernel is {machine})" in problem
    assert "install a 64-bit operating system" in problem
