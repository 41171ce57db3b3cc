"""Tests which replicas without an interface stay on the topology map."""

from tests.unit.core.views.topology_map.mapped_shop import MappedShop


def shown(shop: MappedShop) -> tuple[list[str], list[str]]:
    """Return the containers on the map with their states, and the projects that are down."""
    picture = shop.picture()
    return sorted(f"{it['name']} {it['state']}" for it in picture["containers"].values()), list(picture["outages"])


def test_needed_service_stays_until_its_whole_project_is_stopped() -> None:
    shop = MappedShop()
    shop.stop(shop.db)
    assert shown(shop) == (["shop-db-1 stopped", "shop-web-1 ready"], ["shop"])
    shop.remove(shop.db)
    assert shown(shop) == (["shop-db missing", "shop-web-1 ready"], ["shop"])
    shop.stop(shop.web)
    assert shown(shop) == ([], [])


def test_spare_replica_stays_only_if_it_has_crashed() -> None:
    shop = MappedShop()
    shop.run(shop.vps, "shop-web-2").stop(exit_code=3)
    shop.run(shop.vps, "shop-web-3")
    shop.stop(shop.web)
    assert shown(shop) == (["shop-db-1 ready", "shop-web-2 stopped", "shop-web-3 ready"], [])


def test_failing_replica_with_an_interface_is_shown_once() -> None:
    shop = MappedShop()
    shop.disconnect()
    assert shown(shop) == (["shop-db-1 unreachable", "shop-web-1 ready"], ["shop"])
