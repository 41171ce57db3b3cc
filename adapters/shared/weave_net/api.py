"""A blocking client of the HTTP API of a Weave Net router."""

import json
from collections.abc import Callable, Collection
from typing import Any
from urllib.parse import quote, urlencode

from adapters.shared.http_client import BAD, exchange
from adapters.shared.weave_net.report import MALFORMED, OldReport, parse_entries, parse_report
from core.defaults import COPIED_RECORDS
from core.membership.migration import DnsEntry, DnsRecord

TIMEOUT_S = 30.0
"""A claim of an address waits for its owner."""
MESSAGE_MAX = 300

Leases = dict[str, list[str]]
"""CIDRs by holder."""


class RouterError(Exception):
    """A router has refused a request, or does not respond."""


class RouterApi:
    """One router. Each method raises `RouterError`."""

    def __init__(self, address: str) -> None:
        """`address` is `unix://PATH` or `tcp://HOST:PORT`."""
        self.address = address

    def request(self, method: str, path: str, **query: str) -> str:
        """Return the body of the response."""
        target = quote(path, safe="/:") + (f"?{urlencode(query)}" if query else "")
        try:
            status, body = exchange(self.address, method, target, timeout_s=TIMEOUT_S)
        except OSError as error:
            why = error.strerror or str(error) or "timed out"
            raise RouterError(f"Weave Net does not respond at {self.address}: {why}") from error
        text = body.decode(errors="replace")
        if status >= BAD:
            raise RouterError(f"Weave Net refused {method} {path}: {text.strip()[:MESSAGE_MAX]}")
        return text

    def report_text(self) -> str:
        """Return the report as JSON."""
        return self.request("GET", "/report", format="{{json .}}")

    def report(self) -> OldReport:
        """Return the report."""
        return self._parsed(self.report_text(), parse_report)

    def entries(self) -> tuple[DnsEntry, ...]:
        """Return the DNS entries alone: the topology of a large network takes long to print."""
        return self._parsed(self.request("GET", "/report", format="{{json .DNS.Entries}}"), parse_entries)

    def leases(self) -> Leases:
        """Return the addresses that this router has allocated."""
        return self._parsed(self.request("GET", "/ip"), parse_leases)

    def copy_records(self, wanted: Collection[DnsRecord], present: Collection[DnsRecord]) -> None:
        """Change the copied DNS records of this router from `present` to `wanted`."""
        for method, records in (("PUT", set(wanted) - set(present)), ("DELETE", set(present) - set(wanted))):
            for name, address in sorted(records):
                self.request(method, f"/name/{COPIED_RECORDS}/{address}", fqdn=name)

    def _parsed[T](self, text: str, parse: Callable[[Any], T]) -> T:
        try:
            return parse(json.loads(text))
        except MALFORMED as error:
            raise RouterError(f"the response of {self.address} is not that of Weave Net 2: {error!r}") from error


def parse_leases(response: Any) -> Leases:  # JSON of any kind
    """Parse the response to `GET /ip`, which is the same in both products. Raises: one of `MALFORMED`."""
    return {str(lease["containerid"]): list(map(str, lease["addrs"] or ())) for lease in response["owned"] or ()}
