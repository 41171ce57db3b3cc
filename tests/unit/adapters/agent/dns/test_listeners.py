"""Tests which sockets the DNS server gets, and when they have to be polled."""

import contextlib
import socket
from types import SimpleNamespace
from typing import Any

from adapters.agent.dns.listeners import FOR_HOST, Listeners
from adapters.shared.dns.sockets import socket_names
from adapters.shared.options.dns import ServerOptions


def test_a_poll_of_the_dns_listeners_reads_no_addresses() -> None:
    reads: list[str | None] = []
    addresses: list[str] = []

    def read(ifname: str | None) -> tuple[str, ...]:
        reads.append(ifname)
        return tuple(addresses)

    host: Any = SimpleNamespace(read=read)
    unused: Any = None
    redirect: Any = SimpleNamespace(alarm=lambda: "")
    with contextlib.closing(Listeners(ServerOptions(port=0), (), unused, redirect, host)) as listeners:
        listeners.update(is_serving=False, has_new_addresses=True)
        assert not listeners.needs_polling
        addresses.append("127.0.0.1")
        listeners.update(is_serving=False, has_new_addresses=True)
        assert listeners.needs_polling
        reads.clear()
        listeners.update(is_serving=False, has_new_addresses=False)
        assert (reads, listeners.addresses) == ([], (("127.0.0.1", 0),))


def test_dns_listeners_are_polled_while_the_nftables_redirect_fails() -> None:
    unused: Any = None
    redirect: Any = SimpleNamespace(alarm=lambda: "cannot write the nftables table")
    assert Listeners(ServerOptions(port=0), (), unused, redirect, unused).needs_polling


def test_a_new_agent_keeps_the_sockets_of_the_hosts_resolver() -> None:
    unused: Any = None
    host: Any = SimpleNamespace(read=lambda _: ())
    with contextlib.closing(Listeners(ServerOptions(port=0), (), unused, unused, host)) as listeners:
        inherited = {name: socket.socket() for name in socket_names(FOR_HOST)}
        listeners.inherit(inherited)
        listeners.update(is_serving=False, has_new_addresses=True)
        assert listeners.sockets == inherited
