"""Tests how the real DNS server process takes the records of a new agent."""

from __future__ import annotations

from adapters.agent.dns.process import encode_effect
from core.effects import ServeNames
from tests.support.waiting import eventually_equal
from tests.unit.adapters.dns_server.in_process import question, result_of
from tests.unit.adapters.dns_server.server import Server, host_answers


def test_full_sync_replaces_all_records_at_once_when_it_is_complete(server: Server) -> None:
    def results() -> list[str]:
        return [result_of(server.query_udp(question(name))) for name in ("web", "db")]

    sync = ServeNames((host_answers("db.weave.local.", ["10.32.0.2"]),), is_full_sync=True)
    begin, names, *rest = encode_effect(sync)
    # The worker must also keep a message that it has received in part.
    server.control.sendall(begin + names + rest[0][:1])
    assert results() == ["10.32.0.1", "NXDOMAIN"]
    server.control.sendall(b"".join(rest)[1:])
    eventually_equal(results, ["NXDOMAIN", "10.32.0.2"])
