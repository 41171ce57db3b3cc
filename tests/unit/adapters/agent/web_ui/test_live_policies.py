"""Tests that the live map has the lists of the policy panel, and does not compute them for each drawing."""

from collections.abc import Callable
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from adapters.agent.web_ui.live_source import LiveSource
from core.views import policy_access
from core.views.snapshot import Snapshot
from tests.unit.adapters.agent.loop_harness import run
from tests.unit.core.views.policy_cases import CASES
from tests.unit.core.views.policy_report.shop import Shop


def test_the_lists_are_computed_once_for_two_drawings(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(policy_access, "policy_access", compute := Mock(wraps=policy_access.policy_access))
    shop = Shop()
    shop.apply(*CASES["one port"].documents)

    async def on_snapshot(_key: object, view: Callable[[Snapshot], object]) -> object:
        return view(shop.snapshot())

    async def test() -> None:
        reader = Mock(queue=Mock(return_value=SimpleNamespace(run=on_snapshot)))
        source = LiveSource(shop.vps.replica, reader, None)
        for _ in range(2):
            picture = await source.view(lambda draw: draw())
            assert [entry["ports"] for entry in picture["policies"]["shop/db"]["ingress"]] == ["81/tcp"]

    run(test)
    assert compute.call_count == 1
