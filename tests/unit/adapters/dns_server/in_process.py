"""A client, a clock and records for testing the parts of the DNS server without its process."""

from dnslib import RCODE, DNSRecord

from adapters.dns_server.answers import Table
from core.dns.queriers import packed_address


class FakeClient:
    """A UDP client that keeps the responses that it gets later."""

    is_tcp = False
    address = "10.32.0.9"

    def __init__(self) -> None:
        self.responses: list[bytes] = []

    def reply(self, message: bytes) -> None:
        self.responses.append(message)


class Clock:
    now_ms = 1_000

    def __call__(self) -> int:
        return self.now_ms


def table_with_web() -> Table:
    table = Table("weave.local.", 1, 1)
    table.set("web.weave.local.", [("web.weave.local.", packed_address("10.32.0.1"), 1, 0)], (), ())
    return table


def question(name: str) -> bytes:
    return bytes(DNSRecord.question(name).pack())


def result_of(response: bytes | None) -> str:
    """Return the addresses in a response, or else the name of its response code."""
    message = DNSRecord.parse(response)
    return " ".join(str(record.rdata) for record in message.rr) or RCODE[message.header.rcode]
