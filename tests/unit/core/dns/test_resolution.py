"""Which addresses of a name a client receives."""

import pytest
from dnslib import RCODE, DNSRecord

from adapters.dns_server.answers import Table
from core.dns.answer_types import Member, Membership
from core.dns.queriers import RelayClient, packed_address
from core.dns.resolution import Referral
from tests.unit.adapters.dns_server.clients import (
    OWN,
    addresses_in,
    member,
    on_plugin_network,
    put,
    question,
    seen_by,
)

GROUP = "shop.weave.local."


@pytest.fixture
def table() -> Table:
    return Table("weave.local.", 1, 1)


def test_only_ready_members_are_served_unless_none_is_or_the_client_is_starting(table: Table) -> None:
    query, starting = question("web"), member(OWN, rank=0, state="starting")
    put(table, "web", starting, member("10.32.0.2"), member("10.32.0.3", state="unhealthy"))
    assert addresses_in(table.answer(query)) == seen_by(table, "10.32.0.7", "web") == ["10.32.0.2"]
    assert seen_by(table, OWN, "web") == [OWN, "10.32.0.2", "10.32.0.3"]
    assert addresses_in(table.answer(question("3.0.32.10.in-addr.arpa", "PTR"))) == ["web.weave.local."]
    put(table, "web", starting, member("10.32.0.3", state="unhealthy"))
    assert addresses_in(table.answer(query)) == ["10.32.0.3", OWN]
    put(table, "web")
    assert not table.members.varying_labels
    assert not table.members.by_name


def test_a_stopped_member_of_a_group_hides_the_same_name_outside_it(table: Table) -> None:
    put(table, "app.shop", member(OWN, rank=0, group=GROUP))
    put(table, "db", member("10.32.0.1"))
    put(table, "db.shop", member("10.32.0.2", group=GROUP), reserved_by=("",))
    assert (seen_by(table, OWN, "db"), seen_by(table, OWN, "db.weave.local")) == (["10.32.0.2"], ["10.32.0.1"])
    put(table, "db.shop", reserved_by=("",))
    assert seen_by(table, OWN, "db") == seen_by(table, OWN, "db.weave.local") == on_plugin_network(table, "db") == []
    assert seen_by(table, "10.32.0.7", "db") == ["10.32.0.1"]


def test_the_project_is_chosen_before_readiness(table: Table) -> None:
    blog = member("10.32.0.1", rank=0, project="blog")
    named = RelayClient(("10.32.0.1/24",), "db", "blog")
    put(table, "db", blog, member("10.32.0.2", project="shop", state="unhealthy"))
    assert on_plugin_network(table, "db", named, project="shop") == ["10.32.0.2"]
    assert on_plugin_network(table, "db", project="other") == ["10.32.0.1"]
    put(table, "db", blog, reserved_by=("blog", "shop"))
    for name in ("db", "db.weave.local"):
        assert on_plugin_network(table, name, named, project="shop") == []


def test_the_name_of_a_local_container_resolves_to_it_alone(table: Table) -> None:
    put(table, "db", member("10.32.0.1", rank=0, project="shop"), member("10.32.0.2", project="shop"))
    named = RelayClient(("10.32.0.1/24",), "db", "shop")
    assert on_plugin_network(table, "db", named) is Referral.FORWARD
    assert on_plugin_network(table, "1.0.32.10.in-addr.arpa", named) is Referral.FORWARD
    assert on_plugin_network(table, "db", named, project="shop") == ["10.32.0.1"]
    assert len(on_plugin_network(table, "db", RelayClient(("10.40.0.1/24",), "db"))) == 2  # type: ignore[arg-type]


def test_a_private_name_is_left_to_docker_unless_docker_could_confuse_it(table: Table) -> None:
    private = {"cache": ("172.18.0.2",)}
    put(table, "cache", member("10.32.0.1"))
    assert on_plugin_network(table, "cache", private_names=private) is Referral.FORWARD
    table.set("cache.weave.local.", [("cache.weave.local.", packed_address("10.32.0.1"), 1, 0)], (), ())
    assert on_plugin_network(table, "cache", private_names=private) == ["172.18.0.2"]
    assert on_plugin_network(table, "cache", private_names={"cache": ()}) == []


def test_a_short_name_omits_the_subnets_of_other_networks(table: Table) -> None:
    put(table, "db", member("10.40.0.1"))
    put(table, "printer", member("192.0.2.1"))
    assert on_plugin_network(table, "db") is Referral.FORWARD
    assert on_plugin_network(table, "db.weave.local") == ["10.40.0.1"]
    assert on_plugin_network(table, "printer") == ["192.0.2.1"]


def test_a_response_with_selected_members_is_well_formed(table: Table) -> None:
    def query(kind: str, members: list[Member], *, is_tcp: bool = False) -> DNSRecord:
        return DNSRecord.parse(table.answer_with(question("Db", kind), members, is_tcp=is_tcp))

    many = [member(f"10.32.1.{number}") for number in range(100)]
    assert (query("A", many).header.tc, len(query("A", many, is_tcp=True).rr)) == (1, 100)
    assert (query("AAAA", many).header.rcode, query("AAAA", many).rr, len(query("AAAA", many).auth)) == (
        RCODE.NOERROR,
        [],
        1,
    )
    assert query("A", []).header.rcode == RCODE.NXDOMAIN


def test_service_on_two_networks_resolves_to_the_address_that_the_client_can_reach() -> None:
    table = Table("weave.local.", 1, 1)
    put(table, "api", member("10.32.0.2", project="shop"), member("10.40.1.2", project="shop"), reserved_by=("shop",))
    put(table, "db", member("10.40.1.3", project="shop"), member("10.32.0.3", project="blog"), reserved_by=("shop",))
    assert [on_plugin_network(table, name, project="shop") for name in ("api.", "db.")] == [["10.32.0.2"], []]
    assert len(on_plugin_network(table, "api.weave.local.", project="shop")) == 2


@pytest.mark.parametrize(
    ("projects", "expected"),
    [(("blog",), []), (("blog", ""), ["10.32.0.1"]), (("", "shop"), ["10.32.0.1"]), (("",), ["10.32.0.0"])],
)
def test_dependency_hides_only_the_containers_of_other_projects(projects: tuple[str, ...], expected: list[str]) -> None:
    table = Table("weave.local.", 1, 1)
    members = [member(f"10.32.0.{number}", project=project) for number, project in enumerate(projects)]
    hosts = [("db.weave.local.", item.address, 1, 1) for item in members]
    table.set("db.weave.local.", hosts, (), (), membership=Membership(members, needed_by=("shop",)))
    assert on_plugin_network(table, "db.", project="shop") == expected
    assert len(on_plugin_network(table, "db.", project="tools")) == len(projects)


def test_alias_outside_the_domain_resolves_only_within_its_project() -> None:
    table = Table("weave.local.", 1, 1)
    table.set("example.com.", (), (), (), membership=Membership([member("10.32.0.2", project="shop")]))
    assert on_plugin_network(table, "example.com.", project="shop") == ["10.32.0.2"]
    assert [on_plugin_network(table, "example.com.", project=name) for name in ("blog", "")] == [Referral.TABLE] * 2
    assert (seen_by(table, OWN, "example.com."), table.answer(question("example.com"))) == (Referral.TABLE, None)
