"""Tests the notes of `weave policy ls` on what a policy does not select."""

import pytest

from core.containers.description import STOPPED, Declaration
from core.events import ProjectsDeclared
from core.policy import selection
from core.policy.selection import selection_notes
from tests.unit.core.policy.policy_host import policy
from tests.unit.core.views.policy_report.shop import Shop, service

NOTHING = "selects no container on any host"


def notes(spec: dict, namespace: str = "shop") -> list[str]:
    shop = Shop()
    shop.service(shop.home, "both", "shop_default", "bridge:fixed")
    shop.service(shop.home, "fixed", "bridge:fixed")
    shop.with_network_mode(shop.home, "bridge", has_own_network=True)
    shop.with_network_mode(shop.home, "host")
    shop.with_network_mode(shop.home, "stopped", state=STOPPED)
    shop.apply(policy("p", spec, namespace))
    snapshot = shop.snapshot()
    return [note.removeprefix(f"{namespace}/p ") for note in selection_notes(snapshot.context, snapshot.policy.tables)]


def test_each_running_service_off_the_network_is_named_with_its_own_advice() -> None:
    bridge, fixed, host = notes({})
    assert bridge.startswith("cannot select shop-bridge-1 on home, which has 'network_mode: bridge'")
    assert fixed.startswith("cannot select shop-fixed-1 on home, which is only on Docker's own networks; run")
    assert host.startswith("cannot select shop-host-1 on home, which has no network of its own")
    assert "compose-up" not in host


def test_a_service_that_the_conversion_has_left_on_a_bridge_needs_another_network() -> None:
    shop = Shop()
    shop.service(shop.home, "fixed", "bridge:fixed")
    shop.home.happens(ProjectsDeclared((Declaration("shop", "home", ("home",), ("fixed home",)),)))
    (warning,) = shop.report(policy("p", {}, "shop")).unselectable
    assert "only on local bridges (fixed); add a project network without a fixed subnet" in warning


def test_only_the_project_and_the_service_rule_a_container_out() -> None:
    assert notes(service("db")) == []
    assert notes({}, "blog") == [NOTHING]
    assert notes({"podSelector": {"matchLabels": {"app": "db"}}}) == [NOTHING, *notes({})]


def test_the_notes_say_what_a_limit_omits(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(selection, "UNSELECTABLE_SHOWN", 1)
    assert notes({})[1:] == ["cannot select 2 more containers of Compose services"]
    monkeypatch.setattr(selection, "STEPS_MAX", 0)
    assert notes({}) == ["there are too many containers to check what shop/p and the policies after it select"]
