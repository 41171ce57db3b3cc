"""Tests the probes for kernel features on the running kernel."""

from __future__ import annotations

import os

import pytest

from datapath.checks import kernel_features

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="network namespaces need root")


def test_running_kernel_has_all_required_features() -> None:
    assert kernel_features.missing_features() == ()
