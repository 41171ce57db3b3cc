"""Tests which hosts count as retired when targets are grouped."""

from __future__ import annotations

import pytest

from core.facts.keys import home_key, retired_key
from core.facts.types import HomeRecord, RetiredRecord, put
from core.mesh.connections.target_groups import retired_peers
from tests.unit.core.mesh.connections.known_facts import B, C, D, context_with

HOME = put(home_key(), HomeRecord("10.32.0.0/12", "ring"))


@pytest.mark.parametrize(("missing", "retired"), [((), {C}), ((D,), set())], ids=["with consent", "forced"])
def test_removed_host_is_retired_only_if_all_members_have_consented(
    missing: tuple[str, ...], retired: set[str]
) -> None:
    context = context_with({B: [HOME, put(retired_key(C), RetiredRecord(1, 1, 0, missing))], C: [HOME], D: [HOME]})
    assert C in context.removed_peers()
    assert retired_peers(context) == retired
