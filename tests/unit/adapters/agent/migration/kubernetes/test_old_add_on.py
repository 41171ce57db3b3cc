"""Tests how a node finds Weave Net's router, and replaces its CNI plugin."""

from pathlib import Path

import pytest

from adapters.agent.migration.kubernetes import old_add_on
from adapters.shared.command_line import Failure


def test_cni_plugin_of_weave_net_can_be_replaced_and_restored(tmp_path: Path) -> None:
    with pytest.raises(Failure, match="CNI plugin is not in"):
        old_add_on.replace_plugin(tmp_path)
    (tmp_path / "weave-plugin-2.8.1").write_text("theirs")
    for name in ("weave-net", "weave-ipam"):
        (tmp_path / name).symlink_to("weave-plugin-2.8.1")
    old_add_on.replace_plugin(tmp_path)
    assert (tmp_path / "weave-net").read_bytes().startswith(b"\x7fELF")
    old_add_on.restore_plugin(tmp_path)
    assert (tmp_path / "weave-net").read_text() == "theirs"
