"""Names on networks that span hosts by name resolve only for their members."""

import pytest

from adapters.dns_server.answers import Table
from adapters.dns_server.wire import name_text
from core.containers.names import network_label
from core.dns.answer_types import Member, Membership
from core.dns.queriers import LocalContainers, Querier, RelayClient
from core.dns.records import network_key
from core.dns.resolution import Referral, resolve
from tests.unit.adapters.dns_server.clients import addresses_in, member, on_plugin_network, put, question

BACK = {"networks": ("back",), "is_only_on_named": True}


def put_on(table: Table, network: str, name: str, *members: Member, reserved_by: tuple[str, ...] = ()) -> None:
    full = f"{name}.{network_label(network)}."
    hosts = [(full, item.address, item.ttl_s, item.rank) for item in members]
    table.set(network_key(full), hosts, (), (), membership=Membership(members, reserved_by))


@pytest.fixture
def table() -> Table:
    table = Table("weave.local.", 1, 1)
    put_on(table, "back", "db", member("10.48.0.16"))
    put_on(table, "back", "sql.example", member("10.48.0.16"))
    put_on(table, "dev", "web", member("10.49.0.16"))
    put(table, "cache", member("10.32.0.2"))
    return table


@pytest.mark.parametrize("name", ["db", "db.back", "sql.example", "sql.example.back"])
def test_members_resolve_the_names_of_their_network(table: Table, name: str) -> None:
    assert on_plugin_network(table, name, **BACK) == ["10.48.0.16"]


@pytest.mark.parametrize("name", ["web", "web.dev", "cache"])
def test_names_of_other_networks_are_left_to_the_upstream_server(table: Table, name: str) -> None:
    assert on_plugin_network(table, name, **BACK) in (Referral.MISSING, Referral.FORWARD)


@pytest.mark.parametrize("name", ["db", "db.back", "web.dev", "sql.example"])
def test_containers_on_weave_notice_nothing(table: Table, name: str) -> None:
    assert on_plugin_network(table, name) is Referral.TABLE
    query = question(name)
    assert table.answer(query) == Table("weave.local.", 1, 1).answer(query)


def test_the_full_name_resolves_for_everyone_until_it_is_removed(table: Table) -> None:
    assert addresses_in(table.answer(question("db.back.weave.local"))) == ["10.48.0.16"]
    records = table.records
    put_on(table, "back", "db")
    assert not addresses_in(table.answer(question("db.back.weave.local")))
    assert table.records == records - 1


def test_a_container_on_both_kinds_resolves_both(table: Table) -> None:
    assert on_plugin_network(table, "db", networks=("back",)) == ["10.48.0.16"]
    assert on_plugin_network(table, "cache", networks=("back",)) == ["10.32.0.2"]


def test_on_a_shared_network_the_own_project_comes_first_also_while_it_is_stopped(table: Table) -> None:
    blog, shop = member("10.50.0.16", project="blog"), member("10.50.0.32", project="shop")
    client = {"networks": ("proxy",), "is_only_on_named": True}
    put_on(table, "proxy", "app", blog, shop)
    assert on_plugin_network(table, "app", project="shop", **client) == ["10.50.0.32"]
    assert on_plugin_network(table, "app", project="other", **client) == ["10.50.0.16", "10.50.0.32"]
    put_on(table, "proxy", "app", blog, reserved_by=("blog", "shop"))
    assert on_plugin_network(table, "app", project="shop", **client) == []


@pytest.mark.parametrize("network", ["Back", "a.back", "back-", "b" * 70])
def test_a_network_whose_name_is_no_label_has_its_own_names(table: Table, network: str) -> None:
    put_on(table, network, "db", member("10.51.0.16"))
    assert on_plugin_network(table, "db", networks=(network,), is_only_on_named=True) == ["10.51.0.16"]
    assert on_plugin_network(table, "db", **BACK) == ["10.48.0.16"]


@pytest.mark.parametrize("name", [b"\3@db\4back\0", b"\7db.back\0", b"\2\xff\xfe\0"])
def test_special_characters_in_a_label_match_no_other_name(table: Table, name: bytes) -> None:
    put_on(table, "back", "db", member("10.48.0.16", project="shop"))
    querier = Querier(RelayClient(("10.48.0.9/22",), "app", "shop", networks=("back",)))
    assert not resolve(table, name_text(name), querier, LocalContainers()).members
