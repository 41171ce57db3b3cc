"""Checks that default values are defined in `core/defaults/` and nowhere else."""

import ast
from pathlib import Path

import pytest

from core import defaults

ROOT = Path(__file__).parents[3]
DISTINCTIVE = (
    *(defaults.PORT, defaults.STATUS_PORT, defaults.PROXY_PORT, defaults.MTU_DEFAULT, defaults.DEFAULT_RANGE),
    *(defaults.HTTP_ADDRESS, defaults.STATUS_ADDRESS, defaults.METRICS_ADDRESS, defaults.DNS_DOMAIN),
    *(defaults.DATA_DIRECTORY, defaults.RUNTIME_DIRECTORY, defaults.CONTROL_SOCKET, defaults.PROXY_SOCKET),
)
"""The defaults whose values are too distinctive to occur in the code by coincidence."""


@pytest.mark.system
def test_no_other_module_repeats_a_default() -> None:
    files = [file for package in ("core", "datapath", "adapters") for file in sorted((ROOT / package).rglob("*.py"))]
    repeated = [
        f"{file.relative_to(ROOT)}:{node.lineno}: {node.value!r}"
        for file in files
        # The modules in `weave_net` describe Weave Net, whose defaults are independent of ours.
        if file.parent != ROOT / "core/defaults" and file.parent.name != "weave_net"
        for node in ast.walk(ast.parse(file.read_text()))
        if isinstance(node, ast.Constant) and node.value in DISTINCTIVE
    ]
    assert repeated == []
