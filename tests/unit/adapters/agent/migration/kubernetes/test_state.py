"""Tests the file with a node's migration state."""

from pathlib import Path

import pytest

from adapters.agent.migration.kubernetes import state
from adapters.agent.migration.kubernetes.state import NodeState, OldPod
from adapters.agent.part import StartError
from adapters.shared.weave_net.paths import node_state_file
from core.events import SetWorkload
from tests.unit.adapters.agent.migration.kubernetes.old_pods import INTERFACE


def test_saved_node_state_is_loaded_only_for_the_same_migration(tmp_path: Path) -> None:
    assert state.load(tmp_path, "one") is None
    pods = (OldPod(INTERFACE, SetWorkload("abc123", "shop", "new", "uid-new", ("app=new",))),)
    saved = NodeState("one", "02:00:00:00:00:01", ((1, 5),), pods, is_gateway=True)
    saved.save(tmp_path)
    assert (state.load(tmp_path, "one"), state.load(tmp_path, "two")) == (saved, None)
    node_state_file(tmp_path).write_text("[]")
    with pytest.raises(StartError, match="cannot read"):
        state.load(tmp_path, "one")
