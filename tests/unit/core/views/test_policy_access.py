"""Tests the lists of the policy panel. `tests/sim/test_views_agree_with_packets.py` compares them with packets."""

from dataclasses import replace
from ipaddress import ip_address

import pytest

from core.attach.exposure import HOST_NETNS
from core.containers.description import Endpoint
from core.events import AttachRequested, SetWorkload
from core.kernel.plan import EXPOSED
from core.views import policy_access as module
from core.views.paths import reachability
from core.views.paths.known_containers import known_containers
from core.views.paths.paths import Paths
from core.views.policy_access import NAMES_MAX, AccessCache, Omission, PolicyAccess, policy_access
from tests.unit.core.policy.policy_host import policy
from tests.unit.core.views.policy_cases import CASES, DB_ADMITS_WEB, Case
from tests.unit.core.views.policy_report.shop import Shop, block, protecting, service

Entry = tuple[list[str], str]


def access_of(shop: Shop, title: str = "shop/db") -> PolicyAccess:
    return policy_access(shop.snapshot())[title, ""]


def entries(shop: Shop, title: str = "shop/db", direction: str = "ingress") -> list[Entry]:
    """Return the peers and the ports of each entry."""
    access = getattr(access_of(shop, title), direction)
    names = {(it.peer, it.holder): it.name for it in known_containers(shop.snapshot().context)}
    return [
        (
            [*sorted(names[key] for key in it.containers), *it.addresses],
            " ".join((it.ports, *(f"for {names[key]}" for key in it.only_for))),
        )
        for it in access
    ]


@pytest.mark.parametrize("case", CASES.values(), ids=CASES)
def test_the_lists_show_the_effect_of_all_policies(case: Case) -> None:
    shop = Shop()
    shop.apply(*case.documents)
    assert entries(shop, case.policy, case.direction) == case.entries


def test_a_direction_that_a_policy_does_not_cover_is_not_called_open() -> None:
    shop = Shop()
    shop.apply(DB_ADMITS_WEB, protecting("db", name="silent", policyTypes=["Egress"]))
    assert access_of(shop).egress is Omission.NOT_COVERED


@pytest.mark.parametrize(
    ("blocks", "addresses"),
    [
        ([block("127.0.0.1/32")], ["127.0.0.1/32"]),
        ([block("10.0.0.9/32")], ["10.0.0.9/32"]),
        ([block("192.0.2.0/25"), block("192.0.2.128/25")], ["192.0.2.0/24"]),
        ([block("192.0.2.0/24", "192.0.2.64/26")], ["192.0.2.0/26", "192.0.2.128/25"]),
        ([block("192.0.2.0/24", "192.0.2.0/26")], ["192.0.2.64-192.0.2.255"]),
        ([block("192.0.2.64/26"), block("192.0.2.128/26")], ["192.0.2.64-192.0.2.191"]),
        ([block("0.0.0.0/0", "10.32.0.0/12", "10.48.0.0/12")], ["0.0.0.0/0"]),
    ],
)
def test_external_clients_are_listed_as_ranges(blocks: list[object], addresses: list[str]) -> None:
    shop = Shop()
    shop.apply(protecting("db", {"from": blocks}))
    assert [address for it in access_of(shop).ingress for address in it.addresses] == addresses


def test_ipv6_addresses_are_listed_for_a_container_that_has_one() -> None:
    shop = Shop()
    shop.vps.attach("dual", addresses=("10.40.1.7/24", "fd00:1::7/64"))
    rules = [{"from": [block("192.0.2.0/24")]}, {"from": [block("::/0")], "ports": [{"port": 80}]}]
    shop.apply(policy("dual", {"podSelector": {}, "ingress": rules}))
    assert entries(shop, "default/dual") == [(["192.0.2.0/24"], "all ports"), (["::/0"], "80/tcp")]


def test_a_neighbour_on_a_bridge_is_listed_if_a_policy_admits_it_there() -> None:
    shop = Shop()
    shop.service(shop.vps, "cache", "one", "bridge:local")
    shop.service(shop.vps, "worker", "two", "bridge:local")
    shop.service(shop.vps, "stranger", "two", "bridge:local")
    shop.apply(protecting("cache", {"from": [service("worker")]}))
    assert entries(shop, "shop/cache") == [(["shop-worker-1"], "all ports")]


@pytest.mark.parametrize("network", ["second", "bridge:local"])
def test_an_ipblock_admits_a_neighbour_by_its_address_on_any_shared_network(network: str) -> None:
    shop = Shop()
    shop.service(shop.vps, "cache", "first", network)
    shop.service(shop.vps, "app", "first")
    worker = shop.service(shop.vps, "worker", "first", network)
    shop.apply(protecting("cache", {"from": [block(f"{worker.addresses[network]}/32")]}))
    ((peers, _),) = entries(shop, "shop/cache")
    assert [peer for peer in peers if peer.startswith("shop-")] == ["shop-worker-1"]


def test_a_default_route_that_no_policy_covers_is_open() -> None:
    shop = Shop()
    macvlan = Endpoint("lan", cidr="192.168.7.2/24", has_gateway=True)
    shop.web.change(endpoints=(*(it for it in shop.web.description.endpoints if it.is_ours), macvlan))
    shop.apply(protecting("web", policyTypes=["Egress"]))
    assert entries(shop, "shop/web", "egress") == [(["0.0.0.0/0"], "all ports")]


def test_a_named_port_has_the_number_of_each_server() -> None:
    shop = Shop()
    for number, (name, ports) in enumerate({"client": (), "one": ("http=80/tcp",), "two": ("http=81/tcp",)}.items()):
        shop.vps.attach(name, addresses=(f"10.40.1.{number + 1}/24",))
        shop.vps.command(SetWorkload(name, "default", name, name, (f"app={name}",), ports))
    spec = {"podSelector": {"matchLabels": {"app": "client"}}, "egress": [{"ports": [{"port": "http"}]}]}
    shop.apply(policy("client", spec))
    assert sorted(entries(shop, "default/client", "egress")) == [
        (["default/one"], "80/tcp"),
        (["default/two"], "81/tcp"),
    ]


def hosts_in(shop: Shop, title: str, direction: str) -> list[str]:
    access = getattr(access_of(shop, title), direction)
    return [peer for entry in access for peer, holder in entry.containers if holder == EXPOSED[0]]


def test_a_host_is_a_client_only_of_containers_on_other_hosts() -> None:
    shop = Shop()
    cidr = f"{ip_address(shop.web.addresses['shop_default']) + 7}/24"
    shop.vps.send_request(lambda request: AttachRequested(request, *EXPOSED, HOST_NETNS, (cidr,), False))
    shop.apply(protecting("db", {}), protecting("web", {}))
    assert hosts_in(shop, "shop/db", "ingress") == [shop.vps.replica.config.peer]
    assert hosts_in(shop, "shop/web", "ingress") == []


def test_a_host_that_has_an_address_only_for_services_is_no_destination(monkeypatch: pytest.MonkeyPatch) -> None:
    shop = Shop()
    cidr = f"{ip_address(shop.web.addresses['shop_default']) + 7}/24"
    shop.vps.send_request(lambda request: AttachRequested(request, *EXPOSED, HOST_NETNS, (cidr,), False))
    shop.apply(protecting("db", egress=[{}]))
    assert hosts_in(shop, "shop/db", "egress") == [shop.vps.replica.config.peer]
    monkeypatch.setattr(reachability, "exposed_addresses", lambda *_: ())
    assert hosts_in(shop, "shop/db", "egress") == []


def test_an_entry_names_the_selected_containers_unless_it_holds_for_all() -> None:
    shop = Shop()
    shop.service(shop.vps, "worker")
    among_ourselves = policy("all", {"podSelector": {}, "ingress": [{"from": [{"podSelector": {}}]}]}, "shop")
    shop.apply(among_ourselves, protecting("web", {"from": [block("192.0.2.0/24")], "ports": [{"port": 80}]}))
    assert entries(shop, "shop/all") == [
        (["shop-db-1", "shop-web-1", "shop-worker-1"], "all ports"),
        (["192.0.2.0/24"], "80/tcp for shop-web-1"),
    ]


@pytest.mark.parametrize(("clients", "is_named"), [(NAMES_MAX, True), (NAMES_MAX + 1, False)])
def test_many_clients_are_not_named_if_they_are_all_neighbours(clients: int, is_named: bool) -> None:
    shop = Shop()
    for number in range(2, clients + 1):
        shop.service(shop.vps, "web", number=number)
    shop.apply(DB_ADMITS_WEB)
    (entry,) = access_of(shop).ingress
    assert (len(entry.containers), entry.has_all_neighbours) == ((clients, False) if is_named else (0, True))
    shop.service(shop.vps, "worker")
    (entry,) = access_of(shop).ingress
    assert (len(entry.containers), entry.has_all_neighbours) == (clients, False)


def test_the_verdicts_grow_with_the_policies_and_not_with_the_pairs(monkeypatch: pytest.MonkeyPatch) -> None:
    shop, services, verdicts = Shop(), 20, []
    for number in range(services):
        shop.service(shop.vps, f"s{number}")
    shop.apply(*(protecting(f"s{it}", {"from": [service(f"s{it + 1}")]}) for it in range(services)))
    outcome = Paths.policy_outcome
    monkeypatch.setattr(Paths, "policy_outcome", lambda *args: verdicts.append(args) or outcome(*args))
    assert entries(shop, "shop/s3") == [(["shop-s4-1"], "all ports")]
    assert len(verdicts) <= 5 * services


def test_a_list_beyond_the_budget_is_left_out_as_a_whole(monkeypatch: pytest.MonkeyPatch) -> None:
    shop = Shop()
    shop.apply(policy("all", {"podSelector": {}}, "shop"), DB_ADMITS_WEB)
    snapshot, seen = shop.snapshot(), set()
    complete = policy_access(snapshot)
    for steps in range(0, 4_000, 100):
        monkeypatch.setattr(module, "STEPS_MAX", steps)
        found = policy_access(snapshot)
        assert all(
            it in (complete[key], replace(complete[key], ingress=Omission.TOO_MANY)) for key, it in found.items()
        )
        seen.add(tuple(key[0] for key, it in found.items() if it == complete[key]) if found else None)
    assert seen == {None, (), ("shop/db",), ("shop/db", "shop/all")}


def test_nothing_is_examined_in_a_very_large_network(monkeypatch: pytest.MonkeyPatch) -> None:
    shop = Shop()
    shop.apply(DB_ADMITS_WEB)
    monkeypatch.setattr(module, "ATTACHMENTS_MAX", 1)
    assert policy_access(shop.snapshot()) == {}


def test_the_lists_are_computed_again_for_a_container_or_a_policy_but_not_for_an_outage() -> None:
    shop, cache = Shop(), AccessCache()
    results = [cache.of(shop.snapshot())]
    for change in (
        lambda: shop.apply(DB_ADMITS_WEB),
        lambda: shop.service(shop.vps, "web", number=2),
        lambda: shop.web.change(policy_labels=()),
        lambda: shop.apply(protecting("db")),
    ):
        change()
        results.append(cache.of(shop.snapshot()))
        assert results[-2] != results[-1] == policy_access(shop.snapshot())
    shop.disconnect()
    assert cache.of(shop.snapshot()) is results[-1]


def test_the_lists_are_computed_again_when_a_container_gets_another_default_route() -> None:
    shop, cache = Shop(), AccessCache()
    shop.apply(protecting("web", policyTypes=["Egress"]))
    before = cache.of(shop.snapshot())
    macvlan = Endpoint("lan", cidr="192.168.7.2/24", has_gateway=True)
    shop.web.change(endpoints=(macvlan, *(replace(it, has_gateway=False) for it in shop.web.description.endpoints)))
    assert before != cache.of(shop.snapshot()) == policy_access(shop.snapshot())
