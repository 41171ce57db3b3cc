"""Tests how the real DNS server process takes the records and relays of an agent."""

import socket
from contextlib import ExitStack
from dataclasses import asdict, replace

from adapters.agent.dns.process import encode_effect
from adapters.shared.dns.control import packed
from core.dns.queriers import RelayClient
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


def test_relay_that_the_agent_has_confined_refuses_external_names(server: Server) -> None:
    with ExitStack() as stack:
        owner, udp, forwarder = (stack.enter_context(socket.socket(type=socket.SOCK_DGRAM)) for _ in range(3))
        udp.bind(("127.0.0.1", 0))
        sockets = (owner, udp, stack.enter_context(socket.create_server(("127.0.0.1", 0))), forwarder)
        messages = packed(["relay", "app", len(sockets), (), True]) + packed(["client", "app", asdict(RelayClient())])
        socket.send_fds(server.control, [messages], [sock.fileno() for sock in sockets])
        relay = replace(server, port=udp.getsockname()[1])
        assert result_of(relay.query_udp(question("example.com"))) == "REFUSED"
