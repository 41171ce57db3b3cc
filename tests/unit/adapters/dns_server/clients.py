"""Fills a DNS table, and queries it as different clients."""

from __future__ import annotations

import ipaddress
from collections.abc import Sequence

from dnslib import DNSRecord

from adapters.dns_server.answers import Table
from adapters.dns_server.client_view import (
    LocalContainers,
    Querier,
    Referral,
    Subnets,
    packed_address,
    select,
    select_on_plugin_network,
)
from adapters.dns_server.members import Member, Membership
from adapters.dns_server.wire import name_bytes, plain_address
from adapters.shared.dns.relay import RelayClient

OWN = "10.32.0.9"


def member(address: str, *, rank: int = 1, state: str = "ready", project: str = "", group: str = "") -> Member:
    return Member(packed_address(address), 1, rank, state == "ready", state == "starting", project, group)


def put(table: Table, name: str, *members: Member, reserved_by: tuple[str, ...] = ()) -> None:
    key = f"{name}.weave.local."
    hosts = [(key, item.address, item.ttl_s, item.rank) for item in members]
    table.set(key, hosts, (), (), membership=Membership(members, reserved_by))


def shown(selection: Sequence[Member] | Referral) -> list[str] | Referral:
    if isinstance(selection, Referral):
        return selection
    return [str(ipaddress.ip_address(plain_address(item.address))) for item in selection]


def seen_by(table: Table, address: str, name: str) -> list[str] | Referral:
    return shown(select(table, name_bytes(name), (packed_address(address),)))


def on_plugin_network(table: Table, name: str, *neighbours: RelayClient, **fields: object) -> list[str] | Referral:
    local = LocalContainers()
    local.allocation_range = Subnets(("10.32.0.0/12",))
    for neighbour in neighbours:
        local.add(neighbour.name, Querier(neighbour))
    querier = Querier(RelayClient((f"{OWN}/24",), "app", **fields))  # type: ignore[arg-type]
    return shown(select_on_plugin_network(table, name_bytes(name), querier, local))


def question(name: str, kind: str = "A") -> bytes:
    return bytes(DNSRecord.question(name, kind).pack())


def addresses_in(response: bytes | None) -> list[str]:
    return sorted(str(record.rdata) for record in DNSRecord.parse(response).rr)
