"""Tests the veth pair to the DNS server's network namespace, also across a restart of the agent."""

import socket
from contextlib import closing

import pytest

from core.defaults import DNS_SERVER
from core.kernel.objects import DnsPort
from datapath.bpf.programs import Programs
from datapath.devices import dns_port
from datapath.kernel_errors import ObjectConflict
from datapath.netlink.interfaces import find, index_of
from tests.kernel.new_namespace import in_new_namespace, run
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = NEEDS_PRIVILEGES
PORT = DnsPort("weave-dns", "weave", 1376, (DNS_SERVER,))


@in_new_namespace
def test_next_agent_keeps_the_port_only_if_it_adopts_the_namespace_of_the_server(programs: Programs) -> None:
    run("ip link add weave up type bridge")
    with closing(dns_port.Namespace()) as first:
        dns_port.ensure(PORT, first, programs)
        server = first.run(lambda: socket.create_server((DNS_SERVER, 53)))
    index = index_of(PORT.name)
    with server, closing(dns_port.Namespace()) as adopted, closing(dns_port.Namespace()) as fresh:
        adopted.adopt(server)
        assert dns_port.observe(find(PORT.name), adopted, programs) == PORT
        dns_port.ensure(PORT, adopted, programs)
        assert index_of(PORT.name) == index
        assert dns_port.observe(find(PORT.name), fresh, programs) is None
        dns_port.ensure(PORT, fresh, programs)
        assert dns_port.observe(find(PORT.name), fresh, programs) == PORT


@in_new_namespace
def test_foreign_device_with_the_name_of_the_port_is_refused(programs: Programs) -> None:
    for name in ("weave", PORT.name):
        run(f"ip link add {name} type bridge")
    with closing(dns_port.Namespace()) as namespace, pytest.raises(ObjectConflict, match="not created by weave"):
        dns_port.ensure(PORT, namespace, programs)
