"""Tests that each view names an exposed host, on the network on which it is exposed."""

import pytest

from core.attach.exposure import HOST_NETNS
from core.effects import Ok
from core.events import AttachRequested, EndpointsChecked, ServiceSet
from core.kernel.plan import EXPOSED
from core.services.health_checks import Check, CheckResult
from core.views.hosts import hosts
from core.views.why.connection import explain_connection
from tests.unit.core.views.policy_report.shop import Shop, block, changes, protecting, service

FROM_WEB = {"from": [service("web")]}


@pytest.fixture
def shop() -> Shop:
    """`vps` is exposed on the project's network, and `db` runs on `home`."""
    shop = Shop()
    shop.db.change(published=())
    expose(shop, f"{shop.db.addresses['shop_default'].rpartition('.')[0]}.200/24")
    return shop


def expose(shop: Shop, cidr: str) -> None:
    shop.vps.send_request(lambda request: AttachRequested(request, *EXPOSED, HOST_NETNS, (cidr,), False))


def listed(shop: Shop) -> dict[str, list[str]]:
    snapshot = shop.snapshot()
    [vps] = (host for host in hosts(snapshot.status, snapshot.facts) if host["NickName"] == "vps")
    return next(item for item in vps["Containers"] if item["ID"] == EXPOSED[0])


def why(shop: Shop, source: str, target: str, port: str = "5432") -> str:
    reply = explain_connection(shop.snapshot(), source, target, port)
    return reply.text if isinstance(reply, Ok) else str(reply)


def test_the_list_of_hosts_has_the_network_of_each_address(shop: Shop) -> None:
    assert listed(shop)["Networks"] == ["shop_default"]
    expose(shop, "10.2.0.1/24")
    assert listed(shop)["Networks"] == ["shop_default", "weave"]


def test_the_report_names_a_host_that_it_cuts_and_its_advice_admits_that_host(shop: Shop) -> None:
    cidr = listed(shop)["Addresses"][0].replace("/24", "/32")
    cut, _ = changes(shop.report(protecting("db", FROM_WEB)))
    assert cut == [f"host vps to db; to admit host vps, add 'ipBlock: {{cidr: {cidr}}}' under 'from'"]
    shop.apply(protecting("db", FROM_WEB))
    assert why(shop, "vps", "db").startswith("denied: host vps to shop/shop-db-1")
    admitting = protecting("db", FROM_WEB, {"from": [block(cidr)]})
    assert changes(shop.report(admitting)) == ([], ["host vps to db"])
    shop.apply(admitting)
    assert why(shop, "vps", "db").startswith("allowed: host vps to shop/shop-db-1")


def test_a_host_is_never_cut_from_its_own_containers(shop: Shop) -> None:
    assert changes(shop.report(protecting("web")))[0] == ["db to web"]


def test_why_tells_where_a_host_must_be_exposed(shop: Shop) -> None:
    shop.service(shop.home, "cache", "shop_back")
    assert "on vps, run 'weave expose --network shop_back'" in why(shop, "vps", "cache")
    assert "the host home has no address on the network" in why(shop, "home", "web")


def test_why_follows_an_export_on_loopback_only_for_its_host(shop: Shop) -> None:
    address = shop.service(shop.home, "cache", "weave").addresses["weave"]
    expose(shop, f"{address.rpartition('.')[0]}.200/24")
    shop.vps.command(ServiceSet("cache", "export", "127.0.0.1:16379", (), (f"{address}:6379",)))
    shop.wait()
    shop.home.happens(EndpointsChecked((CheckResult(Check(address, 6379, "tcp"), (address,), ""),), ()))
    shop.apply(protecting("cache"))
    assert why(shop, "vps", "127.0.0.1", "16379").startswith("denied")
    for source, target in (("vps", "127.0.0.2"), ("web", "127.0.0.1")):
        assert "the service cache" not in why(shop, source, target, "16379")
    [export] = shop.snapshot().status.services
    assert "a network policy denies the connections of vps; to admit its programs" in export.caveats[0]
