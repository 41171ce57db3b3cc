"""Tests that the indexes of the members stay correct when names change."""

from __future__ import annotations

from adapters.dns_server.client_view import packed_address
from adapters.dns_server.members import LOCAL, Member, Members, Membership
from adapters.dns_server.wire import name_bytes

ADDRESS, GROUP = packed_address("10.32.0.1"), "shop.weave.local."
DB, SHOP_DB = name_bytes("db.weave.local."), name_bytes(f"db.{GROUP}")


def test_local_container_has_its_group_until_its_last_name_is_removed() -> None:
    members = Members()
    for name in (DB, SHOP_DB):
        members.set(name, Membership([Member(ADDRESS, 1, LOCAL, group=GROUP)]))
    members.set(DB, Membership())
    assert members.group_of([packed_address("fd00::1"), ADDRESS]) == name_bytes(GROUP)
    members.set(SHOP_DB, Membership([Member(ADDRESS, 1, LOCAL + 1, group=GROUP)]))
    assert members.group_of([ADDRESS]) == b"", "the address is now on another host"


def test_label_varies_by_client_while_any_of_its_names_does() -> None:
    members = Members()
    members.set(DB, Membership([Member(ADDRESS, 1, LOCAL, is_ready=False, is_starting=True)]))
    members.set(SHOP_DB, Membership(reserved_by=["shop"]))
    members.set(DB, Membership([Member(ADDRESS, 1, LOCAL)]))
    assert b"\2db" in members.varying_labels
    members.set(SHOP_DB, Membership([Member(ADDRESS, 1, LOCAL + 1, is_ready=False, is_starting=True)]))
    assert not members.varying_labels
