"""Tables whose size other programs control are filtered before they are parsed, and never block the kernel thread."""

from __future__ import annotations

import errno
import ipaddress
import os
import socket
import subprocess
import threading
from collections import Counter
from collections.abc import Callable, Iterator
from types import ModuleType
from typing import Any

import pytest
from pyroute2.netlink import NETLINK_NETFILTER, nlmsg_base
from pyroute2.netlink.rtnl import RTM_NEWROUTE
from pyroute2.netlink.rtnl.fibmsg import FR_ACT_BLACKHOLE

from core.kernel.anti_spoofing import AgentPortFirewall
from core.kernel.nat_objects import BridgeAddress, Listener, Services
from core.kernel.objects import Done, Verb
from datapath.checks.policy_routing import routing_findings
from datapath.devices import routes
from datapath.firewall import conntrack
from datapath.firewall.published_ports import PortsTable
from datapath.netlink import client, interfaces, xfrm
from tests.kernel.datapath_world import PORT, Host, Namespace, devices, endpoint
from tests.kernel.services_world import DELETION_S, wait_for_stale_flows
from tests.support.waiting import eventually

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="namespaces need root")
MANY, FEW = 2_000, 30
OWN, OWN_IPV6, REMOTE = "192.0.2.1", "fd00:2::1", "192.0.2.2"
ONE, TWO, THREE = "10.32.0.1", "10.32.0.2", "10.32.0.3"


@pytest.fixture
def host() -> Iterator[Host]:
    created = Host(1)
    created.create(*devices(1), BridgeAddress("weave", "10.32.0.9/12"))
    ip(created, "link add eth0 up type veth peer peer0", "link set peer0 up", f"address add {OWN}/24 dev eth0")
    ip(created, f"address add {OWN_IPV6}/64 dev eth0 nodad")
    yield created
    wait_for_stale_flows()
    created.remove()


def ip(namespace: Namespace, *commands: str) -> None:
    subprocess.run(("ip", "-n", namespace.name, "-batch", "-"), input="\n".join(commands), text=True, check=True)


def results_of(monkeypatch: pytest.MonkeyPatch, owner: ModuleType | type, name: str) -> list[Any]:
    """Return a list that receives the result of each call of a function."""
    results: list[Any] = []
    function = getattr(owner, name)

    def recorded(*args: object, **kwargs: object) -> object:
        results.append(result := function(*args, **kwargs))
        return result

    monkeypatch.setattr(owner, name, recorded)
    return results


def udp(port: int, *backends: str, address: str = "") -> Listener:
    return Listener("udp", address, port, tuple((backend, 53) for backend in backends))


def forward(host: Host, *listeners: Listener) -> None:
    assert host.execute(Verb.CHANGE, Services(listeners)) == Done()


def send(host: Host, address: str, port: int, count: int, first_source_port: int = 10_000) -> None:
    """Start UDP flows, after earlier deletions have ended."""
    wait_for_stale_flows()
    start_flows(host, address, port, range(first_source_port, first_source_port + count))


def start_flows(host: Host, address: str, port: int, source_ports: range) -> None:
    def start() -> None:
        for source_port in source_ports:
            with socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, socket.SOCK_DGRAM) as sock:
                sock.bind(("", source_port))
                sock.sendto(b"x", (address, port))

    host.run(start)


def flows(host: Host) -> Counter[tuple[int, str]]:
    """Count the UDP entries by destination port and backend."""

    def read() -> Iterator[tuple[int, str]]:
        for family in interfaces.IP_FAMILIES:
            for entry in map(client.attributes, conntrack.entries(family)):
                protocol, _, (_, port) = conntrack.parse_tuple(entry[conntrack.CTA_TUPLE_ORIG])
                _, (backend, _), _ = conntrack.parse_tuple(entry[conntrack.CTA_TUPLE_REPLY])
                if protocol == socket.IPPROTO_UDP:
                    yield int.from_bytes(port, "big"), socket.inet_ntop(family, backend)

    return host.run(lambda: Counter(read()))


def remaining_flows(host: Host) -> Counter[tuple[int, str]]:
    wait_for_stale_flows()
    return flows(host)


def before_each_pass(monkeypatch: pytest.MonkeyPatch, action: Callable[[], object]) -> None:
    delete = conntrack.delete_stale_udp

    def delayed(*args: Any) -> None:
        action()
        delete(*args)

    monkeypatch.setattr(conntrack, "delete_stale_udp", delayed)


def test_flows_are_deleted_in_batches_and_those_of_other_ports_are_not_parsed(
    host: Host, monkeypatch: pytest.MonkeyPatch
) -> None:
    forward(host, udp(80, ONE), udp(81, ONE))
    send(host, OWN, 80, MANY)
    send(host, OWN, 81, MANY, 20_000)
    decoded, parsed = results_of(monkeypatch, nlmsg_base, "decode"), results_of(monkeypatch, conntrack, "parse_tuple")
    sent = results_of(monkeypatch, socket.socket, "send")
    forward(host, udp(80, TWO), udp(81, ONE))
    wait_for_stale_flows()
    assert len(decoded) < FEW
    assert len(sent) < MANY / client.BATCH_MAX + FEW
    assert (81).to_bytes(2, "big") not in {port for _, _, (_, port) in parsed}
    assert flows(host) == {(81, ONE): MANY}


def test_only_flows_to_a_changed_listener_are_deleted(host: Host) -> None:
    """With `ip_nonlocal_bind`, which keepalived needs, a remote address must still not count as local."""
    assert host.sh("sysctl", "-qw", "net.ipv4.ip_nonlocal_bind=1").returncode == 0
    forward(host, udp(79, ONE))
    for number, (address, port) in enumerate(((OWN, 80), (OWN_IPV6, 80), (REMOTE, 80), (OWN, 81), (OWN, 82))):
        send(host, address, port, FEW, 10_000 + number * FEW)
    assert flows(host).total() == 5 * FEW
    forward(host, udp(79, ONE), udp(80, ONE), udp(81, ONE, address="10.32.0.9"))
    assert remaining_flows(host) == {(80, REMOTE): FEW, (81, OWN): FEW, (82, OWN): FEW}


def test_flows_in_a_conntrack_zone_are_deleted(host: Host) -> None:
    rules = "table inet zones { chain output { type filter hook output priority raw; ct zone set 7; }; }"
    if host.sh("nft", rules).returncode:
        pytest.skip("this kernel has no conntrack zones")
    forward(host, udp(80, ONE))
    send(host, OWN, 80, FEW)
    assert flows(host) == {(80, ONE): FEW}
    forward(host, udp(80, TWO))
    assert not remaining_flows(host)


def test_an_attach_and_more_changes_complete_while_a_deletion_is_held(
    host: Host, monkeypatch: pytest.MonkeyPatch
) -> None:
    forward(host, udp(80, ONE), udp(81, ONE))
    send(host, OWN, 80, FEW)
    send(host, OWN, 81, FEW, 20_000)
    started, released = threading.Event(), threading.Event()
    before_each_pass(monkeypatch, lambda: (started.set(), released.wait(DELETION_S)))
    try:
        forward(host, udp(80, TWO), udp(81, ONE))
        assert started.wait(DELETION_S)
        host.containers.append(Namespace())
        host.create(*endpoint(host.containers[0], 1, f"{ONE}/12"))
        forward(host, udp(80, THREE))
        start_flows(host, OWN, 80, range(30_000, 30_000 + FEW))
        assert flows(host) == {(80, ONE): FEW, (81, ONE): FEW, (80, THREE): FEW}
    finally:
        released.set()
    assert remaining_flows(host) == {(80, THREE): FEW}


@pytest.mark.parametrize("error", [OSError(errno.ENOMEM, "out of memory"), KeyError("unexpected attribute")])
def test_a_failed_deletion_raises_an_alarm_and_is_retried(
    host: Host, monkeypatch: pytest.MonkeyPatch, error: Exception
) -> None:
    def fail() -> None:
        raise error

    table = PortsTable("weave")
    host.run(lambda: table.ensure((udp(80, ONE),)))
    send(host, OWN, 80, FEW)
    with monkeypatch.context() as patch:
        before_each_pass(patch, fail)
        host.run(lambda: table.ensure(()))
        eventually(lambda: "UDP clients of port 80" in table.alarm())
        assert flows(host) == {(80, ONE): FEW}
    assert not remaining_flows(host)
    assert table.alarm() == ""


def test_a_new_agent_completes_the_deletions_of_a_killed_one(host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    forward(host, udp(80, ONE))
    send(host, OWN, 80, FEW)
    with monkeypatch.context() as patch:
        patch.setattr(conntrack, "delete_stale_udp", lambda *_: None)
        forward(host, udp(80, TWO))
        send(host, OWN, 80, FEW, 20_000)
    host.restart()
    host.observe()
    assert remaining_flows(host) == {(80, TWO): FEW}
    passes = results_of(monkeypatch, conntrack, "delete_stale_udp")
    host.observe()
    wait_for_stale_flows()
    assert not passes, "an idle agent does not read the table"


def test_flows_of_a_port_that_is_removed_while_the_table_is_damaged_are_deleted(host: Host) -> None:
    forward(host, udp(80, ONE), udp(81, ONE))
    send(host, OWN, 80, FEW)
    assert host.sh("nft", "flush chain inet weave-services input").returncode == 0
    forward(host, udp(81, ONE))
    assert not remaining_flows(host)


def test_entries_that_expire_during_a_deletion_are_ignored_but_other_errors_are_not(host: Host) -> None:
    def delete(requests: list[bytes]) -> None:
        host.run(lambda: client.delete_all(NETLINK_NETFILTER, conntrack.CT_DELETE, requests))

    forward(host, udp(80, ONE))
    send(host, OWN, 80, MANY)
    requests = host.run(lambda: list(conntrack._deletions(socket.AF_INET, (80,), lambda *_: True)))
    delete(requests[:-1])
    delete(requests)
    assert not flows(host)
    with pytest.raises(OSError, match=os.strerror(errno.EINVAL)):
        delete([conntrack.NFGENMSG.pack(socket.AF_INET) + client.nested(conntrack.CTA_TUPLE_ORIG)])


def test_the_start_and_the_doctor_parse_only_routes_that_overlap(host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    ip(host, *(f"route add {ipaddress.ip_address('198.18.0.0') + number} dev eth0" for number in range(MANY)))
    ip(host, *(f"route add 2001:db8:{number:x}::/48 dev eth0" for number in range(MANY)))
    ip(host, "route add 10.47.255.0/24 dev eth0", "route add 2001:db9::/64 dev eth0")
    decoded, parsed = results_of(monkeypatch, nlmsg_base, "decode"), results_of(monkeypatch, interfaces, "_parse_route")

    def overlap(subnet: str) -> str | None:
        return host.run(lambda: routes.overlapping_route(subnet, ignore_device="weave"))

    assert overlap("10.32.0.0/12") == "10.47.255.0/24 dev eth0"
    assert overlap("2001:db9::/48") == "2001:db9::/64 dev eth0"
    assert overlap("10.48.0.0/12") is None
    (finding,) = host.run(lambda: list(routing_findings("weave")))
    assert "are routed via eth0" in finding.result
    assert len(decoded) + len(parsed) < FEW


def test_observing_reads_no_foreign_routes(host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    container = Namespace()
    host.containers.append(container)
    host.create(AgentPortFirewall(PORT - 1, (REMOTE,)), *endpoint(container, 1, f"{ONE}/12"))
    expected = host.observe()
    for namespace, device in (host, "eth0"), (container, "ethwe"):
        ip(namespace, *(f"route add {ipaddress.ip_address('198.18.0.0') + n} dev {device}" for n in range(MANY)))
    received = results_of(monkeypatch, socket.socket, "recv")
    assert host.observe() == expected
    assert sum(kind == RTM_NEWROUTE for data in received for kind, _ in client.messages(data)) < FEW


@pytest.mark.parametrize("count", [3, interfaces.FILTERED_DUMPS_MAX + 1])
def test_default_routes_of_any_table_are_found_among_few_and_many_bridges(host: Host, count: int) -> None:
    bridges = range(100, 100 + count)
    ip(host, *(f"link add br{index} index {index} up type bridge" for index in bridges))
    ip(host, "route add default dev br100 table 1000", "route add ::/0 dev br101", "route add 0.0.0.0/1 dev br102")
    ip(host, "route add default dev eth0")
    assert host.run(lambda: interfaces.with_default_route(bridges)) == (100, 101)


def test_ipsec_policies_of_a_vpn_are_not_parsed(host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    ours = xfrm.Policy(xfrm.Selector(OWN, REMOTE, PORT), xfrm.OUT, 1, 0)
    host.run(lambda: xfrm.add_policy(ours))
    ip(host, *(f"xfrm policy add dst 198.18.0.{number} dir out action block" for number in range(FEW)))
    parsed = results_of(monkeypatch, xfrm, "decode_policy")
    assert host.run(xfrm.policies) == (ours,)
    assert parsed == [ours]


def test_addresses_and_rules_are_not_decoded_by_pyroute2(host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    many = [ipaddress.ip_address("198.18.0.0") + number for number in range(10 * FEW)]
    ip(host, *(f"address add {address} dev eth0" for address in many))
    ip(host, *(f"rule add to {address} iif eth0 fwmark 5 priority 9 blackhole" for address in many))
    decoded = results_of(monkeypatch, nlmsg_base, "decode")
    cidrs, _ = host.run(lambda: routes.read_underlay((REMOTE,), "weave"))
    assert set(cidrs) == {f"{OWN}/24", f"{OWN_IPV6}/64", *(f"{address}/32" for address in many)}
    rules = [rule for rule in host.run(lambda: interfaces.routing_rules(socket.AF_INET)) if rule.priority == 9]
    assert rules == [interfaces.RoutingRule(9, ipaddress.ip_network(to), "eth0", 5, FR_ACT_BLACKHOLE) for to in many]
    assert not decoded
