"""Tests the commands that inspect and connect bridges."""

import pytest

from adapters.command.bridge import type_of
from adapters.shared.command_line import Failure


def test_bridge_type_is_detected_from_the_interface_list() -> None:
    head = "Inter-|   Receive\n face |bytes\n    lo: 0 0\n"
    assert type_of(f"{head} weave: 0\nvxlan-6784: 0\n") == "bridged_fastdp"
    assert type_of(f"{head} weave: 0\n") == "bridge"
    with pytest.raises(Failure, match="Weave bridge not found"):
        type_of(f"{head} weavex: 0\n")
