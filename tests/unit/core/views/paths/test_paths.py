"""Tests how the model pairs the interfaces of two ends, and that it judges every replica of a target."""

import pytest

from core.containers.description import PAUSED
from core.types import address_of, address_text
from core.views.paths.known_containers import KnownContainer, Neighbourhood
from core.views.paths.paths import Paths
from tests.unit.core.views.policy_report.shop import Shop


def named(paths: Paths, name: str) -> KnownContainer:
    (container,) = (container for container in paths.containers if container.is_called(name))
    return container


@pytest.mark.parametrize(("outer", "is_excluded"), [("fd00:0:0:1::81/48", False), ("fd00:0:0:2::81/48", True)])
def test_a_neighbourhood_includes_an_enclosing_ipv6_subnet_only_within_its_own(outer: str, is_excluded: bool) -> None:
    shop = Shop()
    shop.vps.attach("inner", addresses=("fd00:0:0:1::7/64",))
    shop.vps.attach("outer", addresses=(outer,))
    paths = Paths(shop.snapshot())
    assert Neighbourhood([named(paths, "inner")]).excludes(named(paths, "outer")) == is_excluded


def test_a_neighbourhood_does_not_exclude_a_container_whose_addresses_are_unknown() -> None:
    paths = Paths(Shop().snapshot())
    web = named(paths, "shop-web-1")
    without_address = KnownContainer(web.peer, "starting")
    assert not Neighbourhood([web]).excludes(without_address)


def test_a_client_connects_to_an_unknown_machine_from_its_address_in_that_subnet() -> None:
    shop = Shop()
    shop.vps.attach("both", addresses=("10.40.1.9/24", "10.40.2.9/24"))
    paths = Paths(shop.snapshot())
    (machine,) = paths.at(address_of("10.40.2.77"))
    source, _ = paths.path(named(paths, "both"), machine).addresses()
    assert address_text(source) == "10.40.2.9"


def test_an_obstacle_at_a_later_replica_is_the_verdict() -> None:
    shop = Shop()
    shop.service(shop.home, "db", number=2, state=PAUSED)
    paths = Paths(shop.snapshot())
    web = named(paths, "shop-web-1")
    obstacle = paths.judge([paths.path(web, named(paths, name)) for name in ("shop-db-1", "shop-db-2")]).obstacle
    assert obstacle is not None
    assert obstacle.cause == "shop-db-2 is paused"
