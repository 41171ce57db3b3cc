"""Tests what a host publishes about the Compose projects that are placed on it."""

import pytest

from core.events import ProjectsDeclared
from core.facts.keys import project_key
from core.facts.types import ProjectRecord
from core.types import PeerName
from tests.unit.core.playbook import HIGH, ME
from tests.unit.core.views.projects.placed_shop import PlacedShop, declaration


@pytest.mark.parametrize(
    ("nickname", "is_home_reachable", "replaced"),
    [("home", False, (HIGH,)), ("home", True, ()), ("vps", False, ())],
)
def test_declaration_replaces_only_an_unreachable_host_with_the_same_nickname(
    nickname: str, is_home_reachable: bool, replaced: tuple[PeerName, ...]
) -> None:
    shop = PlacedShop()
    shop.declare(shop.home)
    shop.vps.happens(ProjectsDeclared((declaration(nickname),)))
    shop.wait()
    if not is_home_reachable:
        shop.disconnect()
    assert shop.vps.replica.facts.get(ME, project_key("shop"), ProjectRecord).replaces == replaced
