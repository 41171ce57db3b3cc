"""Tests the responses that the DNS server builds from its record table, by parsing them with dnslib."""

from collections.abc import Sequence

import pytest
from dnslib import DNSRecord

from adapters.dns_server.answers import HostRow, ServiceRow, Table, TextRow
from adapters.dns_server.wire import TCP_SIZE_MAX, UDP_SIZE_MIN
from core.types import address_of

NOERROR, NXDOMAIN = 0, 3


def host(name: str, address: str, *, ttl_s: int = 1, rank: int = 0) -> HostRow:
    return name, address_of(address).to_bytes(16), ttl_s, rank


@pytest.fixture
def table() -> Table:
    return Table("weave.local.", 3, 7)


def put(
    table: Table,
    key: str,
    hosts: Sequence[HostRow] = (),
    services: Sequence[ServiceRow] = (),
    texts: Sequence[TextRow] = (),
) -> None:
    table.set(key, hosts, services, texts)


def query(name: str, kind: str = "A") -> bytes:
    return bytes(DNSRecord.question(name, kind).pack())


def resolve(table: Table, name: str, kind: str = "A", *, is_tcp: bool = True) -> DNSRecord:
    response = table.answer(query(name, kind), is_tcp=is_tcp)
    assert response is not None, "the name is in our domain"
    return DNSRecord.parse(response)


def data(response: DNSRecord) -> list[str]:
    return [str(record.rdata) for record in response.rr]


def test_a_record_response_is_authoritative_and_preserves_query_case(table: Table) -> None:
    put(table, "web.weave.local.", [host("Web.weave.local.", "10.32.0.1", ttl_s=9)])
    response = resolve(table, "wEb.Weave.LOCAL")
    assert (response.header.qr, response.header.aa, response.header.ra, response.header.rcode) == (1, 1, 1, NOERROR)
    assert (str(response.q.qname), str(response.rr[0].rname)) == ("wEb.Weave.LOCAL.", "wEb.Weave.LOCAL.")
    assert (data(response), response.rr[0].ttl) == (["10.32.0.1"], 9)


def test_repeated_query_reflects_every_record_change(table: Table) -> None:
    for address, ttl_s in (("10.32.0.1", 1), ("10.32.0.2", 1), ("10.32.0.2", 5)):
        put(table, "web.weave.local.", [host("web.weave.local.", address, ttl_s=ttl_s)])
        for name in ("web.weave.local", "web.weave.local", "WEB.weave.local"):
            response = resolve(table, name, is_tcp=False)
            assert (str(response.q.qname), data(response), response.rr[0].ttl) == (f"{name}.", [address], ttl_s)
            assert not data(resolve(table, name, "AAAA", is_tcp=False))
            reverse = f"{address_of(address) & 0xFF}.0.32.10.in-addr.arpa"
            assert data(resolve(table, reverse, "PTR", is_tcp=False)) == ["web.weave.local."]
    put(table, "web.weave.local.", [host("web.weave.local.", "fd00::1")])
    assert not data(resolve(table, "web.weave.local", is_tcp=False))
    assert data(resolve(table, "web.weave.local", "AAAA", is_tcp=False)) == ["fd00::1"]
    put(table, "web.weave.local.")
    assert resolve(table, "web.weave.local", "AAAA", is_tcp=False).header.rcode == NXDOMAIN


def test_repeated_query_gets_its_own_id_and_rd_flag_back(table: Table) -> None:
    put(table, "web.weave.local.", [host("web.weave.local.", "10.32.0.1")])
    packet = query("web.weave.local")
    for head in (b"\0\1\1", b"\0\2\1", b"\0\3\0", b"\0\4\0"):
        response = table.answer(head + packet[3:])
        assert response is not None
        assert (response[:2], response[2] & 1) == (head[:2], head[2])


def test_single_label_name_resolves_in_the_weave_domain_and_is_not_forwarded(table: Table) -> None:
    put(table, "web.weave.local.", [host("web.weave.local.", "10.32.0.1")])
    assert data(resolve(table, "WEB")) == ["10.32.0.1"]
    assert resolve(table, "nobody").header.rcode == NXDOMAIN
    assert table.answer(query("example.com")) is None
    assert table.answer(query("xweave.local")) is None, "a different domain with the same suffix"


def test_dotted_relative_name_resolves_locally_if_known_and_is_otherwise_forwarded(table: Table) -> None:
    put(table, "web.shop.weave.local.", [host("web.shop.weave.local.", "10.32.0.1")])
    assert data(resolve(table, "web.Shop")) == ["10.32.0.1"]
    assert (resolve(table, "web.shop", "AAAA").header.rcode, data(resolve(table, "web.shop", "AAAA"))) == (NOERROR, [])
    put(table, "a.b.com.weave.local.", [host("a.b.com.weave.local.", "10.32.0.2")])
    for name in ("b.com", "www.web.shop", "shop.example"):
        assert table.answer(query(name)) is None


def test_missing_type_or_empty_non_terminal_gets_nodata_not_nxdomain(table: Table) -> None:
    put(table, "_http._tcp.web.weave.local.", services=[("web.weave.local.", 80, 1, 2, 4, 0)])
    for name, code in (
        ("_http._tcp.web", 0),
        ("_tcp.web", 0),
        ("web", 0),
        ("", 0),
        ("_udp.web", 3),
        ("a._http._tcp.web", 3),
    ):
        response = resolve(table, f"{name}.weave.local".lstrip("."))
        assert (response.header.rcode, response.rr) == (code, []), name
        assert (str(response.auth[0].rname), response.auth[0].ttl, response.auth[0].rdata.times[4]) == (
            "weave.local.",
            3,
            3,
        )
    put(table, "_http._tcp.web.weave.local.")
    for name in ("_http._tcp.web", "_tcp.web", "web"):
        assert resolve(table, f"{name}.weave.local").header.rcode == NXDOMAIN, (
            "its empty non-terminals were removed too"
        )


def test_deleting_a_name_keeps_its_subdomains(table: Table) -> None:
    put(table, "b.a.weave.local.", [host("b.a.weave.local.", "10.32.0.1")])
    put(table, "a.weave.local.", [host("a.weave.local.", "10.32.0.2")])
    put(table, "a.weave.local.")
    assert (resolve(table, "a").header.rcode, data(resolve(table, "b.a.weave.local"))) == (NOERROR, ["10.32.0.1"])
    put(table, "b.a.weave.local.")
    assert resolve(table, "a").header.rcode == NXDOMAIN
    assert table.records == 0


def test_srv_txt_aaaa_any_and_soa_queries_are_answered(table: Table) -> None:
    put(table, "_http._tcp.web.weave.local.", services=[("Web.weave.local.", 80, 10, 5, 4, 0)])
    hosts = [host("Web.weave.local.", "10.32.0.1"), host("Web.weave.local.", "fd00::1")]
    put(table, "web.weave.local.", hosts, texts=[("grüße", 4)])
    assert data(resolve(table, "_http._tcp.web.weave.local", "SRV")) == ["10 5 80 Web.weave.local."]
    assert data(resolve(table, "web", "AAAA")) == ["fd00::1"]
    text = resolve(table, "web", "TXT").rr[0].rdata
    assert text.data == ["grüße".encode()]
    assert len(resolve(table, "web", "ANY").rr) == 3
    assert resolve(table, "weave.local", "SOA").rr[0].rdata.times[0] == 7


def test_ptr_query_returns_the_first_ranked_name_with_its_case_preserved(table: Table) -> None:
    put(table, "web.weave.local.", [host("Web.weave.local.", "10.32.0.1", rank=1), host("Web.weave.local.", "fd00::1")])
    put(table, "db.weave.local.", [host("dB.weave.local.", "10.32.0.1", rank=1)])
    assert data(resolve(table, "1.0.32.10.IN-ADDR.ARPA", "PTR")) == ["dB.weave.local."]
    put(table, "zz.weave.local.", [host("zz.weave.local.", "10.32.0.1", rank=0)])
    assert data(resolve(table, "1.0.32.10.in-addr.arpa", "PTR")) == ["zz.weave.local."], "this host comes first"
    for name in ("zz", "db"):
        put(table, f"{name}.weave.local.")
    assert data(resolve(table, "1.0.32.10.in-addr.arpa", "PTR")) == ["Web.weave.local."]
    assert data(resolve(table, f"1.{'0.' * 29}d.f.ip6.arpa", "PTR")) == ["Web.weave.local."]
    put(table, "web.weave.local.")
    assert table.answer(query("1.0.32.10.in-addr.arpa", "PTR")) is None, "the query is forwarded upstream"


def test_nearest_addresses_come_first_and_are_shuffled(table: Table) -> None:
    near, far = [f"10.32.0.{number}" for number in (1, 2, 3)], [f"10.40.0.{number}" for number in (1, 2)]
    hosts = [host("web.weave.local.", address, rank=1) for address in far]
    put(table, "web.weave.local.", hosts + [host("web.weave.local.", address) for address in near])
    responses = [data(resolve(table, "web")) for _ in range(400)]
    for response in responses:
        assert (sorted(response[:3]), sorted(response[3:])) == (near, far)
    firsts = [response[0] for response in responses]
    # Each address is expected first in 133 of 400 responses; the probability of fewer than 60 is about 1 in 10^15.
    assert all(firsts.count(address) > 60 for address in near)
    assert len({tuple(response[:3]) for response in responses}) == 6, "the addresses are shuffled, not just rotated"


def test_names_that_differ_in_case_are_merged_without_duplicate_addresses(table: Table) -> None:
    hosts = [host("SeEtWo.weave.local.", "10.32.0.2"), host("seetwo.weave.local.", "10.32.0.2")]
    put(table, "seetwo.weave.local.", [*hosts, host("seetwo.weave.local.", "10.32.0.3")])
    assert sorted(data(resolve(table, "SEETWO"))) == ["10.32.0.2", "10.32.0.3"]


@pytest.mark.parametrize(("size", "count"), [(None, 29), (512, 29), (600, 34), (1232, 50), (100, 29), (65_535, 50)])
def test_udp_response_is_truncated_to_the_edns_size_but_tcp_is_complete(
    table: Table, size: int | None, count: int
) -> None:
    put(table, "web.weave.local.", [host("web.weave.local.", f"10.32.0.{number}") for number in range(1, 51)])
    packet = query("web.weave.local")
    if size is not None:
        packet = packet[:11] + b"\1" + packet[12:] + b"\0\0\x29" + size.to_bytes(2) + bytes(6)
    response = table.answer(packet)
    assert response is not None
    assert len(response) <= max(UDP_SIZE_MIN, size or 0)
    parsed = DNSRecord.parse(response)
    # Allow for one 16-byte record more or less, because the response may include an 11-byte OPT record.
    assert abs(len(parsed.rr) - count) <= 1
    assert parsed.header.tc == (len(parsed.rr) < 50)
    assert [record.rtype for record in parsed.ar] == ([] if size is None else [41])
    complete = table.answer(packet, is_tcp=True)
    assert complete is not None
    assert len(DNSRecord.parse(complete).rr) == 50


def test_tcp_response_is_truncated_at_the_maximum_message_size(table: Table) -> None:
    target = f"{'x' * 63}.{'x' * 63}.{'x' * 63}.weave.local."
    put(table, "_a._tcp.b.weave.local.", services=[(target, port, 0, 0, 1, 0) for port in range(1, 1025)])
    response = table.answer(query("_a._tcp.b.weave.local", "SRV"), is_tcp=True)
    assert response is not None
    assert 65_000 < len(response) <= TCP_SIZE_MAX
    assert DNSRecord.parse(response).header.tc


def test_record_table_does_not_answer_malformed_or_unusual_queries(table: Table) -> None:
    put(table, "web.weave.local.", [host("web.weave.local.", "10.32.0.1")])
    plain = query("web.weave.local")
    for offset, value in ((2, 0x80), (2, 0x28), (5, 0), (5, 2), (7, 1), (9, 1), (11, 1), (len(plain) - 1, 3)):
        changed = bytearray(plain)
        changed[offset] = value
        assert table.answer(bytes(changed)) is None, (offset, value)
    for size in range(len(plain)):
        assert table.answer(plain[:size]) is None
    assert table.answer(plain + b"\0") is None


@pytest.mark.parametrize("kind", ["DS", "DNSKEY", "NS", "SOA", "RRSIG", "CAA"])
def test_zone_queries_for_a_tld_are_forwarded_even_if_a_container_has_its_name(table: Table, kind: str) -> None:
    put(table, "com.weave.local.", [host("com.weave.local.", "10.32.0.1")])
    for name in ("com", "org", "local", "."):
        assert table.answer(query(name, kind)) is None, name
    for name in ("com.weave.local", "weave.local"):
        assert resolve(table, name, kind).header.rcode == NOERROR, name
    assert resolve(Table("weave.", 3, 7), "weave", kind).header.rcode == NOERROR


@pytest.mark.parametrize("kind", ["A", "AAAA", "MX", "TXT", "SRV", "HTTPS", "SVCB", "ANY"])
def test_host_queries_for_local_and_single_label_names_are_never_forwarded(table: Table, kind: str) -> None:
    put(table, "six.weave.local.", [host("six.weave.local.", "fd00::1")])
    put(table, "a.b.weave.local.", [host("a.b.weave.local.", "10.32.0.1")])
    for name in ("six", "six.weave.local", "b", "b.weave.local"):
        assert resolve(table, name, kind).header.rcode == NOERROR, name
    for name in ("com", "nobody.weave.local"):
        assert resolve(table, name, kind).header.rcode == NXDOMAIN, name
