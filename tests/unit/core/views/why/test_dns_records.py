"""Tests how `weave why` explains a DNS name."""

from core.facts.causes import reason_of
from core.facts.keys import link_key
from core.facts.types import (
    LinkRecord,
    NameRecord,
    PortRecord,
    TextRecord,
    gone,
)
from core.types import Address, address_of
from tests.laws.ipam_cluster import Cluster, Host
from tests.unit.core.views.why.explanations import lines, why, write


def unlink(host: Host, other: Host) -> None:
    host.do(lambda: host.context.write(gone(link_key(other.name), LinkRecord)))


def test_dns_name_is_explained_with_its_registrants_and_withheld_records(cluster: Cluster) -> None:
    h1, h2, h3 = cluster.hosts
    for host, last in ((h1, 1), (h3, 2)):
        address = Address(address_of("10.32.0.0") + last)
        key = f"dns/web.weave.local./c{last}/{address:x}"
        write(host, key, NameRecord(f"c{last}", "Web.weave.local.", address, -1, reason_of("dns-add"), 4_000))
    write(
        h1,
        "srv/_http._tcp.web.weave.local./c1/80",
        PortRecord("c1", "web.weave.local.", "_http._tcp", 80, 0, 0, -1, 5_000),
    )
    write(h1, "txt/web.weave.local./c1", TextRecord("c1", "web.weave.local.", ("hello",), -1, 6_000))
    cluster.settle()
    for host in (h1, h2):
        unlink(host, h3)
    cluster.settle()
    explanation = why(h2, "WEB")
    assert explanation.kind == "name"
    assert explanation.headline == "web.weave.local. resolves to 10.32.0.1; 1 withheld"
    output = lines(explanation)
    assert output[0] == "h1 registered 10.32.0.1 for c1 (dns-add)"
    assert output[1:3] == [
        "h3 registered 10.32.0.2 for c2 (dns-add)",
        "  withheld: h3 is unreachable from this host",
    ]
    assert "h1 registered the SRV record _http._tcp.web.weave.local. for port 80 of web.weave.local." in output
    assert "h1 registered the TXT record 'hello'" in output
