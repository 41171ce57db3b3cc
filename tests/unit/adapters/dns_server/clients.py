"""Fills a DNS table, and queries it as different clients."""

import ipaddress

from dnslib import DNSRecord

from adapters.dns_server.answers import Table
from adapters.dns_server.wire import plain_address
from core.dns.answer_types import Member, Membership
from core.dns.queriers import LocalContainers, Querier, RelayClient, Subnets, packed_address, query_name
from core.dns.resolution import Referral, Resolution, resolve, resolve_for_addresses

OWN = "10.32.0.9"


def member(address: str, *, rank: int = 1, state: str = "ready", project: str = "", group: str = "") -> Member:
    return Member(packed_address(address), 1, rank, state == "ready", state == "starting", project, group)


def put(table: Table, name: str, *members: Member, reserved_by: tuple[str, ...] = ()) -> None:
    key = f"{name}.weave.local."
    hosts = [(key, item.address, item.ttl_s, item.rank) for item in members]
    table.set(key, hosts, (), (), membership=Membership(members, reserved_by))


def shown(resolution: Resolution) -> list[str] | Referral:
    return resolution.referral or [str(ipaddress.ip_address(plain_address(it.address))) for it in resolution.members]


def seen_by(table: Table, address: str, name: str) -> list[str] | Referral:
    return shown(resolve_for_addresses(table, query_name(name), (packed_address(address),)))


def on_plugin_network(table: Table, name: str, *neighbours: RelayClient, **fields: object) -> list[str] | Referral:
    local = LocalContainers()
    local.allocation_range = Subnets(("10.32.0.0/12",))
    for neighbour in neighbours:
        local.add(neighbour.name, Querier(neighbour))
    querier = Querier(RelayClient((f"{OWN}/24",), "app", **fields))  # type: ignore[arg-type]
    return shown(resolve(table, query_name(name), querier, local))


def question(name: str, kind: str = "A") -> bytes:
    return bytes(DNSRecord.question(name, kind).pack())


def addresses_in(response: bytes | None) -> list[str]:
    return sorted(str(record.rdata) for record in DNSRecord.parse(response).rr)
