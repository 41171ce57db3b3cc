"""Tests dual-stack IPv4 and IPv6 on three real hosts in a line, over VXLAN and over the userspace transport."""

import json
import os
import re
import subprocess
import sys
import time
from collections.abc import Iterator

import pytest

from adapters.tools.lab.hosts import Lab
from tests.support.labs import NO_AGENT, HostTable, consensus, lab_file, quiet_lab
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.timeouts import TIMEOUT_S
from tests.support.waiting import eventually

pytestmark = NEEDS_PRIVILEGES
HOSTS = ("A", "B", "C")
RANGE = "10.32.0.0/12,fd00:10:32::/64"
MTU = 1376
HEADERS = 48
"""The size of a ping's IPv6 and ICMPv6 headers in bytes."""
TCP_BYTES = 4_000_000
SERVER = """
import socket
listener = socket.create_server(("::", 5000), family=socket.AF_INET6)
print("ready", flush=True)
with listener.accept()[0] as link:
    print(sum(iter(lambda: len(link.recv(65536)), 0)), flush=True)
"""
CLIENT = f"""
import socket, sys
with socket.create_connection((sys.argv[1], 5000), 10) as link:
    link.sendall(bytes({TCP_BYTES}))
"""
ROUTER = """
import socket
sender = socket.socket(socket.AF_INET6, socket.SOCK_RAW, socket.IPPROTO_ICMPV6)
sender.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_HOPS, 255)
prefix = socket.inet_pton(socket.AF_INET6, "2001:db8::")
option = bytes((3, 4, 64, 0xC0)) + (3600).to_bytes(4, "big") * 2 + bytes(4) + prefix
advertisement = bytes((134, 0, 0, 0, 64, 0)) + (1800).to_bytes(2, "big") + bytes(8) + option
sender.sendto(advertisement, ("ff02::1", 0, 0, socket.if_nametoindex("ethwe")))
"""


def lab_text(name: str, *options: str, has_outside: bool = False) -> str:
    """Return the lab file for A–B–C. `has_outside` adds a host without an agent that is linked only to A."""
    hosts: dict[str, HostTable] = {host: {} for host in HOSTS}
    links = [("A", "B"), ("B", "C")]
    if has_outside:
        hosts["out"] = NO_AGENT
        links.append(("A", "out"))
    launch = (*consensus(3), "--ipalloc-range", RANGE, *options)
    return lab_file(name, hosts, launch=launch, links=links, containers=[f"{host}.c" for host in HOSTS])


class Line:
    """A–B–C, with a container on each."""

    def __init__(self, lab: Lab) -> None:
        self.lab = lab
        # Docker leaves a container in this state if its own network has no IPv6.
        assert lab.run("B.c", "sysctl", "-qw", "net.ipv6.conf.default.disable_ipv6=1").returncode == 0
        self.addresses = {host: self.weave(host, "attach", self.path(host)).split() for host in HOSTS}

    def path(self, host: str) -> str:
        return str(self.lab.namespace(host, "c").path)

    def weave(self, host: str, *args: str) -> str:
        result = self.lab.run(host, "weave", *args, timeout_s=TIMEOUT_S)
        assert result.returncode == 0, result.stderr
        return result.stdout

    def reaches(self, source: str, address: str, *options: str) -> bool:
        """Return whether the first two pings are answered, without duplicates."""
        # Without a deadline, ping waits only one interval for the last reply, whatever `-W` says.
        output = self.lab.run(f"{source}.c", "ping", "-n", "-c2", "-i0.05", "-w5", *options, address).stdout
        return all(output.count(f"icmp_seq={number} ttl=") == 1 for number in (1, 2))

    def wait_for_transport(self, transport: str) -> None:
        deadline = time.monotonic() + TIMEOUT_S
        while self.weave("B", "status", "connections").count(f" {transport} ") < 2:
            assert time.monotonic() < deadline, self.weave("B", "status", "connections")
            time.sleep(0.2)


@pytest.fixture(scope="module")
def line() -> Iterator[Line]:
    text = lab_text(f"wnd{os.getpid()}", has_outside=True)
    with quiet_lab(text) as lab:
        yield Line(lab)


@pytest.fixture(scope="module")
def sleeve_line() -> Iterator[Line]:
    text = lab_text(f"wne{os.getpid()}", "--no-fastdp", "--password", "a fairly long secret")
    with quiet_lab(text) as lab:
        yield Line(lab)


def check_all_reach_each_other(line: Line) -> None:
    for source in HOSTS:
        for target in HOSTS:
            for address in line.addresses[target]:
                assert line.reaches(source, address), f"{source} to {target} at {address}"


def check_large_packets_and_tcp(line: Line) -> None:
    target = line.addresses["C"][1]
    assert line.reaches("A", target, "-Mdo", "-s", str(MTU - HEADERS)), "a full-MTU packet must pass unfragmented"
    assert line.reaches("A", target, "-s", "4000"), "larger packets must pass in fragments"
    server = line.lab.start("C.c", sys.executable, "-c", SERVER)
    try:
        assert server.stdout is not None
        assert server.stdout.readline() == "ready\n"
        client = line.lab.run("A.c", sys.executable, "-c", CLIENT, target, timeout_s=TIMEOUT_S)
        assert client.returncode == 0, client.stderr
        assert server.communicate(timeout=TIMEOUT_S)[0] == f"{TCP_BYTES}\n"
    finally:
        server.kill()


def test_attach_assigns_and_lists_an_ipv4_and_an_ipv6_address(line: Line) -> None:
    for host in HOSTS:
        ipv4, ipv6 = line.addresses[host]
        assert re.fullmatch(r"10\.\d+\.\d+\.\d+", ipv4)
        assert ipv6.startswith("fd00:10:32:")
        assert f"{ipv4}/12 {ipv6}/64" in line.weave(host, "ps")
        links = json.loads(line.lab.run(f"{host}.c", "ip", "-j", "-6", "addr", "show", "ethwe").stdout)
        (info,) = [item for item in links[0]["addr_info"] if item["scope"] == "global"]
        assert (info["local"], info["prefixlen"]) == (ipv6, 64)
        assert "tentative" not in info
        assert "ff00::/8" in line.lab.run(f"{host}.c", "ip", "-6", "route", "show", "table", "local").stdout


def test_ipv4_and_ipv6_cross_two_fastdp_hops(line: Line) -> None:
    line.wait_for_transport("fastdp")
    check_all_reach_each_other(line)
    neighbours = line.lab.run("A.c", "ip", "-6", "neigh", "show", line.addresses["C"][1]).stdout
    assert "lladdr" in neighbours, neighbours


def test_large_ipv6_packets_and_tcp_cross_two_fastdp_hops(line: Line) -> None:
    line.wait_for_transport("fastdp")
    check_large_packets_and_tcp(line)


@pytest.mark.nightly("a further variant")
def test_sleeve_carries_ipv4_and_ipv6(sleeve_line: Line) -> None:
    sleeve_line.wait_for_transport("sleeve")
    check_all_reach_each_other(sleeve_line)
    check_large_packets_and_tcp(sleeve_line)


def test_status_and_report_show_the_ipv4_and_ipv6_ranges(line: Line) -> None:
    assert f"Range: {RANGE}" in line.weave("A", "status")
    ipam = line.weave("A", "status", "ipam")
    assert re.search(r"^\S+\(A\) +\d+ IPs \(\d\d\.\d% of 10\.32\.0\.0/12\) \(1 active\)$", ipam, re.M), ipam
    assert re.search(r"^\S+\(A\) +2\^6[23] IPs \(\d\d\.\d% of fd00:10:32::/64\) \(1 active\)$", ipam, re.M), ipam
    report = json.loads(line.weave("A", "report"))
    ipv4, ipv6 = report["Weavenet"]["Ranges"]
    assert (ipv4["NumIPs"], ipv6["NumIPs"]) == (1 << 20, str(1 << 64))
    assert report["IPAM"]["RangeNumIPs"] == str((1 << 20) + (1 << 64))


def test_router_advertisement_from_a_container_is_ignored(line: Line) -> None:
    # The kernel accepts router advertisements only after duplicate address detection of the link-local address.
    show = ("ip", "-6", "addr", "show", "ethwe", "scope", "link")
    eventually(lambda: "tentative" not in line.lab.run("A.c", *show).stdout, "a link-local address")
    result = line.lab.run("A.c", sys.executable, "-c", ROUTER)
    assert result.returncode == 0, result.stderr
    # Once this later ping has its reply, the advertisement has been delivered too.
    assert line.reaches("A", line.addresses["B"][1])
    for location in ("B", "B.c", "A"):
        assert "proto ra" not in line.lab.run(location, "ip", "-6", "route").stdout
        assert " 2001:db8:" not in line.lab.run(location, "ip", "-6", "addr").stdout


def test_exposed_host_is_an_ipv4_and_ipv6_gateway_for_containers(line: Line) -> None:
    addresses = {"A": ("to-out", "fd00:8::1/64"), "out": ("to-A", "fd00:8::2/64")}
    for host, (device, address) in addresses.items():
        assert line.lab.run(host, "ip", "addr", "add", address, "dev", device, "nodad").returncode == 0
    gateways = line.weave("A", "expose").split()
    assert len(gateways) == 2
    for host in HOSTS:
        for gateway, outside in zip(gateways, (line.lab.address("out", "A"), "fd00:8::2"), strict=True):
            family = "-6" if ":" in gateway else "-4"
            assert line.lab.run(f"{host}.c", "ip", family, "route", "add", "default", "via", gateway).returncode == 0
            assert line.reaches(host, outside), f"{host} to {outside}"
    assert line.weave("A", "hide").split() == gateways
    for host in HOSTS:
        for family in ("-4", "-6"):
            line.lab.run(f"{host}.c", "ip", family, "route", "del", "default")


def test_extra_ipv6_addresses_attach_and_detach_without_affecting_others(line: Line) -> None:
    ipv4, ipv6 = line.addresses["A"]
    extra = line.weave("A", "attach", "net:fd00:10:32::7000/116", "ip:fd00:99::5/64", line.path("A")).split()
    assert extra[1] == "fd00:99::5", "addresses must be printed in the requested order"
    assert extra[0].startswith("fd00:10:32::7")
    line.lab.run("A.c", "ip", "link", "set", "ethwe", "down")
    line.lab.run("A.c", "ip", "link", "set", "ethwe", "up")
    inside = line.lab.run("A.c", "ip", "-6", "addr", "show", "ethwe").stdout
    assert all(address in inside for address in (ipv6, *extra)), "the addresses must survive a link flap"
    detached = line.weave("A", "detach", "net:fd00:10:32::7000/116", "ip:fd00:99::5/64", line.path("A")).split()
    assert sorted(detached) == sorted(extra)
    assert line.reaches("A", line.addresses["B"][1])
    assert line.reaches("A", line.addresses["B"][0])
    assert line.weave("A", "attach", line.path("A")).split() == [ipv4, ipv6], "the original addresses must be unchanged"


def test_attach_refuses_link_local_multicast_and_loopback_ipv6_addresses(line: Line) -> None:
    for address in ("ip:fe80::5/64", "ip:ff02::1/128", "net:fe80::/64", "ip:::1/128"):
        result: subprocess.CompletedProcess[str] = line.lab.run("A", "weave", "attach", address, line.path("A"))
        assert result.returncode == 1
        assert "not for containers" in result.stderr, result.stderr
