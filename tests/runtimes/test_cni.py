"""Tests the CNI plugin `weave-net` against the CNI specification, and with Debian's container runtimes.

The tests are in one file so that they can share one host.
"""

import re
import sys
from pathlib import Path

import pytest

from tests.kubernetes.images import BOX, PORT
from tests.runtimes.cni_world import CONFIG, CniHost
from tests.runtimes.runtime_world import Runtimes, need
from tests.support.waiting import eventually

SHOW = "ip -o -4 addr show eth0; ip route; ping -c1 -w5 $(ip route | awk '/^default/ {print $3}')"
RATE_BITS, BURST_BITS = 8_000_000, 1_000_000
TRANSFER = """
import ctypes, os, socket, subprocess, sys, threading, time
def enter(path):
    assert ctypes.CDLL(None).setns(os.open(path, os.O_RDONLY), 0) == 0
def send():
    enter(sys.argv[1])
    with socket.create_connection((sys.argv[3], 5000)) as connection:
        while time.monotonic() < start + 2:
            connection.sendall(bytes(16384))
subprocess.run("ip link set weave down; ip link set weave up; sleep 1", shell=True, check=True)
enter(sys.argv[2])
server, start = socket.create_server(("", 5000)), time.monotonic()
threading.Thread(target=send).start()
size = len(server.accept()[0].makefile("rb").read())
print(8 * size, time.monotonic() - start)
"""
"""Makes the agent read the kernel, and sends from one namespace to another; prints the bits and the seconds."""


def test_cni_add_configures_an_address_a_default_route_and_connectivity(host: CniHost) -> None:
    (container_id, netns), (other, other_netns) = host.sandbox(), host.sandbox()
    result = host.must_invoke("ADD", container_id, netns)
    (address,) = result["ips"]
    inner = result["interfaces"][address["interface"]]
    assert (inner["name"], inner["sandbox"]) == ("eth0", netns)
    assert result["routes"] == [{"dst": "0.0.0.0/0", "gw": address["gateway"]}]
    assert inner["mac"] in host.inside(netns, "ip", "link", "show", "eth0")
    assert f"inet {address['address']} " in host.inside(netns, "ip", "addr", "show", "eth0")
    assert f"default via {address['gateway']} dev eth0" in host.inside(netns, "ip", "route")
    host.inside(netns, "ping", "-c1", "-W5", address["gateway"])
    host.must_invoke("ADD", other, other_netns)
    host.inside(other_netns, "ping", "-c1", "-W5", address["address"].partition("/")[0])


def test_cni_del_is_idempotent_and_tolerates_a_missing_namespace(host: CniHost) -> None:
    container, netns = host.sandbox()
    host.must_invoke("ADD", container, netns)
    for path in (netns, "", ""):
        assert host.must_invoke("DEL", container, path) is None
    assert "eth0" not in host.inside(netns, "ip", "link")
    host.must_invoke("DEL", "never-seen", "/run/netns/never-there")


def test_released_address_stays_reserved_for_its_previous_container(host: CniHost) -> None:
    (container_id, netns), (other, other_netns) = host.sandbox(), host.sandbox()
    before = host.must_invoke("ADD", container_id, netns)["ips"]
    host.must_invoke("DEL", container_id, netns)
    assert host.must_invoke("ADD", other, other_netns)["ips"] != before
    assert host.must_invoke("ADD", container_id, netns)["ips"] == before, "the same container gets it back"


def test_cni_add_fails_if_the_interface_already_exists(host: CniHost) -> None:
    container, netns = host.sandbox()
    host.must_invoke("ADD", container, netns)
    status, error = host.invoke("ADD", container, netns)
    assert (status, error["code"], error["cniVersion"]) == (1, 100, CONFIG["cniVersion"])
    assert "already has an interface eth0" in error["msg"]


@pytest.mark.parametrize(
    ("command", "config", "variables", "code"),
    [
        ("ADD", CONFIG | {"cniVersion": "9.0.0"}, {}, 1),
        ("ADD", CONFIG | {"ipMasq": True}, {}, 2),
        ("ADD", CONFIG, {"CNI_IFNAME": "a/b"}, 4),
        ("ADD", CONFIG, {"CNI_IFNAME": ""}, 4),
        ("ADD", CONFIG, {"CNI_NETNS": ""}, 4),
        ("DEL", CONFIG, {"CNI_CONTAINERID": ""}, 4),
        ("JUMP", CONFIG, {}, 4),
        ("ADD", "{", {}, 6),
        ("ADD", {"cniVersion": "1.0.0"}, {}, 7),
        ("ADD", CONFIG | {"ipam": {"subnet": "here"}}, {}, 7),
    ],
)
def test_errors_use_the_codes_of_the_cni_specification(
    host: CniHost, command: str, config: object, variables: dict[str, str], code: int
) -> None:
    status, error = host.invoke(command, "c1", "/run/netns/c1", config, **variables)
    assert (status, error["code"]) == (1, code)
    assert error["msg"].startswith("weave: ")


def test_cni_check_detects_a_missing_route_address_or_interface(host: CniHost) -> None:
    container, netns = host.sandbox()
    config = CONFIG | {"prevResult": host.must_invoke("ADD", container, netns)}
    assert host.must_invoke("CHECK", container, netns, config=config) is None
    host.inside(netns, "ip", "route", "del", "default")
    status, error = host.invoke("CHECK", container, netns, config)
    assert (status, error["code"]) == (1, 101)
    assert "route 0.0.0.0/0" in error["msg"]
    assert host.invoke("CHECK", container, netns, CONFIG)[1]["code"] == 7, "without prevResult"
    other = CONFIG | {"prevResult": config["prevResult"] | {"ips": [{"address": "10.9.9.9/24", "interface": 1}]}}
    assert host.invoke("CHECK", container, netns, other)[1]["code"] == 101
    host.must_invoke("DEL", container, netns)
    assert host.invoke("CHECK", container, netns, config)[1]["code"] == 101


def test_cni_status_succeeds_on_a_ready_host_and_requires_version_1_1(host: CniHost) -> None:
    assert host.must_invoke("STATUS", config=CONFIG | {"cniVersion": "1.1.0"}) is None
    assert host.invoke("STATUS")[1]["code"] == 1, "version 1.0.0 has no such command"


def test_cni_gc_removes_only_stale_attachments_of_its_own_network(host: CniHost) -> None:
    config = CONFIG | {"cniVersion": "1.1.0", "name": "collected"}
    kept, stale, other, manual = (host.sandbox() for _ in range(4))
    host.must_invoke("ADD", *kept, config=config)
    host.must_invoke("ADD", *stale, config=config)
    host.must_invoke("ADD", *other)
    host.run("A", "weave", "attach", manual[1])
    assert host.invoke("GC", config=config)[1]["code"] == 7, "the list of valid attachments is missing"
    valid = [{"containerID": kept[0], "ifname": "eth0"}]
    assert host.must_invoke("GC", config=config | {"cni.dev/valid-attachments": valid}) is None
    has_interface = ["eth0" in host.inside(netns, "ip", "link") for _, netns in (kept, stale, other)]
    assert has_interface == [True, False, True]
    assert "ethwe" in host.inside(manual[1], "ip", "link")


def test_network_configuration_sets_address_routes_mac_and_mtu(host: CniHost) -> None:
    container, netns = host.sandbox()
    routes = [{"dst": "10.0.0.0/8"}, {"dst": "192.0.2.0/24", "gw": "10.40.0.77"}]
    ipam = {"type": "weave-ipam", "subnet": "10.40.0.0/16", "routes": routes}
    runtime = {"ips": ["10.40.0.9"], "mac": "02:00:00:00:00:09"}
    result = host.must_invoke(
        "ADD", container, netns, config=CONFIG | {"ipam": ipam, "runtimeConfig": runtime, "mtu": 1300}
    )
    (address,) = result["ips"]
    assert address["address"] == "10.40.0.9/16"
    output = host.inside(netns, "ip", "addr", "show", "eth0")
    assert "mtu 1300" in output
    assert "link/ether 02:00:00:00:00:09" in output
    route_table = host.inside(netns, "ip", "route")
    assert f"10.0.0.0/8 via {address['gateway']}" in route_table
    assert "192.0.2.0/24 via 10.40.0.77" in route_table
    assert "default" not in route_table
    host.inside(netns, "ping", "-c1", "-W5", address["gateway"])


def test_bandwidth_limits_shape_both_directions_of_same_host_traffic(host: CniHost) -> None:
    (limited, netns), (other, other_netns) = host.sandbox(), host.sandbox()
    limits = {"ingressRate": 8_000_000, "ingressBurst": 1_000_000, "egressRate": 16_000_000, "egressBurst": 1_000_000}
    config = CONFIG | {"runtimeConfig": {"bandwidth": limits}}
    address = host.must_invoke("ADD", limited, netns, config=config)["ips"][0]["address"].partition("/")[0]
    host.must_invoke("ADD", other, other_netns)
    host.inside(other_netns, "ping", "-c3", "-i0.01", "-s1000", "-W5", address)
    for device, rate in (("in-eth0", "8Mbit"), ("eth0", "16Mbit")):
        output = host.inside(netns, "tc", "-s", "qdisc", "show", "dev", device)
        assert "tbf" in output
        assert f"rate {rate}" in output
        assert int(re.findall(r"Sent (\d+) bytes", output)[0]) > 3_000, "same-host traffic passes through the qdisc"
    host.must_invoke("DEL", limited, netns)


@pytest.mark.parametrize("direction", ["ingress", "egress"])
def test_transfer_keeps_to_the_bandwidth_limit_while_the_agent_rereads_the_kernel(
    host: CniHost, direction: str
) -> None:
    (limited, netns), (other, other_netns) = host.sandbox(), host.sandbox()
    config = CONFIG | {"runtimeConfig": {"bandwidth": {f"{direction}Rate": RATE_BITS, f"{direction}Burst": BURST_BITS}}}
    ends = [
        (netns, host.must_invoke("ADD", limited, netns, config=config)),
        (other_netns, host.must_invoke("ADD", other, other_netns)),
    ]
    (sender, _), (receiver, result) = ends if direction == "egress" else reversed(ends)
    address = result["ips"][0]["address"].partition("/")[0]
    bits, seconds = host.run("A", sys.executable, "-c", TRANSFER, sender, receiver, address).split()
    # A busy machine can only lower the rate.
    assert BURST_BITS < int(bits) <= BURST_BITS + RATE_BITS * float(seconds)
    host.must_invoke("DEL", limited, netns)


def test_deleted_interface_is_recreated_with_its_address_and_routes(host: CniHost) -> None:
    container, netns = host.sandbox()
    result = host.must_invoke("ADD", container, netns)
    host.inside(netns, "ip", "link", "del", "eth0")
    eventually(lambda: "default via" in host.inside(netns, "ip", "route"))
    assert result["ips"][0]["address"] in host.inside(netns, "ip", "addr")


def test_ctr_run_attaches_a_container_and_detaches_it_on_exit(runtimes: Runtimes, image: Path) -> None:
    need("containerd", "ctr", "runc")
    runtimes.ctr("images", "import", str(image))
    stdout = runtimes.ctr("run", "--rm", "--cni", BOX, "one", "/bin/sh", "-c", SHOW)
    assert re.search(r"eth0 +inet 10\.\d+\.\d+\.\d+/12 ", stdout), stdout
    assert f"default via {runtimes.host.address()} " in stdout
    assert "1 packets received" in stdout
    assert "default-one" not in runtimes.run("weave", "ps")


def test_podman_container_gets_its_name_and_added_names_end_with_it(runtimes: Runtimes, image: Path) -> None:
    need("podman", "runc", "iptables")
    runtimes.podman("load", "-i", str(image))
    short_id = runtimes.podman("run", "--rm", "-d", "--network", "weave:ip=10.32.77.8", "--name", "store", BOX)[:12]
    try:
        for name in ("added", "removed"):
            runtimes.run("weave", "dns-add", short_id, "-h", f"{name}.weave.local")
        runtimes.run("weave", "dns-add", "192.0.2.9", short_id, "-h", "outside.weave.local")
        runtimes.run("weave", "dns-remove", short_id, "-h", "removed.weave.local")
        assert lookups(runtimes.host, "store", "added", "removed") == ["10.32.77.8", "10.32.77.8", ""]
    finally:
        runtimes.podman("stop", "-t0", short_id)
    eventually(lambda: not any(lookups(runtimes.host, "store", "added", "outside")))


def test_pod_gets_no_name(host: CniHost) -> None:
    host.must_invoke("ADD", *host.sandbox(), CNI_ARGS="IgnoreUnknown=1;K8S_POD_NAMESPACE=shop;K8S_POD_NAME=cart")
    assert lookups(host, "cart") == [""]


def lookups(host: CniHost, *names: str) -> list[str]:
    return [host.run("A", "weave", "dns-lookup", name) for name in names]


def test_podman_with_cni_publishes_ports_and_sets_static_ip_and_mac(runtimes: Runtimes, image: Path) -> None:
    need("podman", "runc", "iptables")
    runtimes.podman("load", "-i", str(image))
    network = "weave:ip=10.32.77.7,mac=02:00:00:00:77:07"
    name = runtimes.podman("run", "--rm", "-d", "--network", network, "-p", f"8099:{PORT}", BOX)
    try:
        output = runtimes.podman("exec", name, "/bin/ip", "addr", "show", "eth0")
        assert "10.32.77.7/12" in output
        assert "02:00:00:00:77:07" in output
        fetch = ("busybox", "nc", "-w5", runtimes.host.address(), "8099")
        stdout = runtimes.run("sh", "-c", f"printf 'GET /cgi-bin/who HTTP/1.0\r\n\r\n' | {' '.join(fetch)}")
        assert "200 OK" in stdout
    finally:
        runtimes.podman("stop", "-t0", name)
    eventually(lambda: "10.32.77.7" not in runtimes.run("weave", "ps"))
