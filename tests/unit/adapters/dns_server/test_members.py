"""Tests that the indexes of the members stay correct when names change."""

from adapters.dns_server.members import Members
from core.dns.answer_types import LOCAL, Member, Membership
from core.dns.queriers import packed_address

ADDRESS, GROUP = packed_address("10.32.0.1"), "shop.weave.local."
DB, SHOP_DB = "db.weave.local.", f"db.{GROUP}"


def test_local_container_has_its_group_until_its_last_name_is_removed() -> None:
    members = Members()
    for name in (DB, SHOP_DB):
        members.set(name, Membership([Member(ADDRESS, 1, LOCAL, group=GROUP)]))
    members.set(DB, Membership())
    assert members.group_of([packed_address("fd00::1"), ADDRESS]) == GROUP
    members.set(SHOP_DB, Membership([Member(ADDRESS, 1, LOCAL + 1, group=GROUP)]))
    assert members.group_of([ADDRESS]) == "", "the address is now on another host"


def test_label_varies_by_client_while_any_of_its_names_does() -> None:
    members = Members()
    members.set(DB, Membership([Member(ADDRESS, 1, LOCAL, is_ready=False, is_starting=True)]))
    members.set(SHOP_DB, Membership(reserved_by=["shop"]))
    members.set(DB, Membership([Member(ADDRESS, 1, LOCAL)]))
    assert b"\2db" in members.varying_labels
    members.set(SHOP_DB, Membership([Member(ADDRESS, 1, LOCAL + 1, is_ready=False, is_starting=True)]))
    assert not members.varying_labels
