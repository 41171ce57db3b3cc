"""Tests the installation of the shims that containers of the Docker proxy mount."""

import os
from pathlib import Path

from adapters.agent.children.shims import install_shims
from adapters.shared.docker.proxy import SHIM_KINDS


def test_every_user_of_a_container_can_run_its_shim_whatever_the_umask(tmp_path: Path) -> None:
    before = os.umask(0o077)
    try:
        install_shims(tmp_path / "data/shim", is_waiting=True)
    finally:
        os.umask(before)
    for mounted in (tmp_path / "data/shim" / kind for kind in SHIM_KINDS):
        assert [path.stat().st_mode & 0o777 for path in (mounted, *mounted.iterdir())] == [0o755, 0o755]
    assert (tmp_path / "data").stat().st_mode & 0o777 == 0o700, "the key is stored there"
