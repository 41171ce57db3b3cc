"""Checks that the DNS server can listen on `--dns-listen-address`, before the agent changes anything on the host."""

import os
from pathlib import Path

from adapters.agent.children.handover import NAMES, find_processes
from adapters.agent.dns.host_addresses import HostAddresses, host_addresses
from adapters.agent.part import StartError
from adapters.shared.dns.sockets import host_port_text, open_sockets, socket_names
from adapters.shared.options.dns import ServerOptions


class DnsServerError(StartError):
    """The DNS server cannot listen on `--dns-listen-address`; the message gives the reason."""


def check_address(options: ServerOptions, runtime: Path, host: HostAddresses) -> None:
    """Check that the DNS server can listen on the address that the user gave.

    Without such an address nothing is checked: the DNS server finds its addresses later, when they exist. The name
    server of an earlier agent in `runtime` may use the address, because the new one inherits its sockets.

    Raises: DnsServerError.
    """
    if not options.host:
        return
    try:
        for sock in open_sockets((options.host, options.port)):
            sock.close()
    except OSError as error:
        if not _is_held_by_previous_server(options, runtime, host):
            where, reason = host_port_text((options.host, options.port)), os.strerror(error.errno or 0)
            raise DnsServerError(f"Unable to start dns server: listen {where}: {reason}") from error


def _is_held_by_previous_server(options: ServerOptions, runtime: Path, host: HostAddresses) -> bool:
    # For 0.0.0.0, the DNS server has a socket for each address of the host.
    addresses = [socket_names((address, options.port))[0] for address in host_addresses(options, host)]
    processes = find_processes(runtime, (NAMES,))
    for process in processes:
        process.close()
    return any(address in process.sockets for process in processes for address in addresses)
