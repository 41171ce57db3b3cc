"""Checks that the kernel driver defines operations for every kind of kernel object."""

from typing import get_args

from core.kernel.objects import KernelObject
from datapath.driver import KernelDriver


def test_every_kind_of_kernel_object_has_operations() -> None:
    assert set(KernelDriver().operations) == set(get_args(KernelObject))
