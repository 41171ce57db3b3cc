"""A query that the server of the fixture `server` must answer, whatever else it receives."""

from dnslib import DNSRecord

from tests.unit.adapters.dns_server.server import Server

GOOD = DNSRecord.question("web.weave.local").pack()


def is_healthy(server: Server) -> bool:
    response = DNSRecord.parse(server.query_udp(GOOD))
    return [str(record.rdata) for record in response.rr] == ["10.32.0.1"]
