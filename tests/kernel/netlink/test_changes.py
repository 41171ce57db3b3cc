"""Changes made through pyroute2, checked with iproute2 in a network namespace of their own."""

import re
import socket
import subprocess

import pytest

from datapath.bpf import tc_filters
from datapath.devices import bandwidth_limits, host_addresses, ipv6
from datapath.netlink import changes, interfaces
from tests.kernel.new_namespace import ETH0, in_new_namespace, run, show
from tests.support.feature_probes import kernel_version
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = NEEDS_PRIVILEGES


@in_new_namespace
def test_links_get_their_attributes() -> None:
    changes.add_link("br0", "bridge")
    bridge = interfaces.index_of("br0")
    changes.set_link(bridge, kind="bridge", br_mcast_snooping=0)
    changes.set_link(bridge, state="up")
    changes.add_veth("a", "b", mac="02:00:00:00:00:0b", mtu=1400, gso_size_max=50_000)
    changes.set_link(ETH0, master=bridge, ifalias="x" * 254, txqlen=77)
    changes.set_fdb_entry(ETH0, "02:00:00:00:00:07")
    changes.set_bridge_port_state(ETH0, 1)
    changes.disable_ipv6_link_local(interfaces.index_of("a"))
    links = {link["ifname"]: link for link in show("ip link")}
    assert links["br0"]["linkinfo"]["info_data"]["mcast_snooping"] == 0
    assert (links["a"]["mtu"], links["a"]["inet6_addr_gen_mode"]) == (1400, "none")
    assert (links["b"]["address"], links["b"]["mtu"]) == ("02:00:00:00:00:0b", 1400)
    # Old kernels overwrite the peer's GSO limit with that of the first end.
    assert links["b"]["gso_max_size"] == 50_000 or kernel_version() < (6, 1)
    assert [links["eth0"][key] for key in ("master", "ifalias", "txqlen")] == ["br0", "x" * 254, 77]
    assert links["eth0"]["linkinfo"]["info_slave_data"]["state"] == "listening"
    assert "02:00:00:00:00:07 sticky master br0 static" in run("bridge fdb show dev eth0")
    changes.set_link(ETH0, master=0, ifalias="", state="down")
    (link,) = show("ip link show eth0")
    assert not {"master", "ifalias", "UP"} & {*link, *link["flags"]}


@in_new_namespace
def test_an_alias_replaces_the_previous_one() -> None:
    for alias in ("x" * changes.ALIAS_SIZE_MAX, "short"):
        changes.set_alias(ETH0, alias)
        (link,) = show("ip link show eth0")
        assert link["ifalias"] == alias


@in_new_namespace
def test_addresses_are_read_as_they_were_added() -> None:
    changes.add_address(ETH0, "10.32.0.1/12", label="eth0:expose")
    changes.add_address(ETH0, "10.0.0.0/31")
    changes.add_address(ETH0, "fd00::1/64", ipv6.NO_DAD)
    run("ip address add 192.0.2.1 peer 192.0.2.2 dev peer0")
    shown = {item["local"]: item for item in show("ip address show eth0")[0]["addr_info"]}
    assert (shown["10.32.0.1"]["broadcast"], shown["10.32.0.1"]["label"]) == ("10.47.255.255", "eth0:expose")
    assert "broadcast" not in shown["10.0.0.0"]
    assert shown["fd00::1"]["nodad"]
    read = {item.cidr: item for item in interfaces.addresses(ETH0) if item.scope == interfaces.SCOPE_UNIVERSE}
    assert {cidr: item.label for cidr, item in read.items()} == {
        "10.32.0.1/12": "eth0:expose",
        "10.0.0.0/31": "eth0",
        "fd00::1/64": None,
    }
    assert read["fd00::1/64"].flags & ipv6.NO_DAD
    assert host_addresses.read("eth0") == ("10.32.0.1", "10.0.0.0", "fd00::1")
    assert set(host_addresses.read(None)) == {*host_addresses.read("eth0"), "192.0.2.1"}
    assert [host_addresses.read(name) for name in ("missing", "", "longer-than-any-interface")] == [(), (), ()]
    for cidr in read:
        changes.remove_address(ETH0, cidr)
    assert [item.cidr for item in interfaces.global_addresses()] == ["192.0.2.1/32"]
    assert interfaces.addresses(999) == ()


@pytest.mark.parametrize(
    ("family", "default", "subnet", "gateway"),
    [(socket.AF_INET, "0.0.0.0/0", "10.9.0.0/16", "10.1.0.1"), (socket.AF_INET6, "::/0", "fd09::/64", "fd01::1")],
)
@in_new_namespace
def test_routes_are_read_as_they_were_added(family: int, default: str, subnet: str, gateway: str) -> None:
    def ours() -> set[tuple[str, str]]:
        return {(str(item.destination), item.gateway) for item in interfaces.routes(family, ETH0, changes.RTPROT_WEAVE)}

    run("ip link set lo up")
    changes.add_route(interfaces.index_of("peer0"), subnet)
    changes.append_route(ETH0, subnet)
    changes.add_gateway_route(ETH0, default, gateway)
    assert ours() == {(subnet, ""), (default, gateway)}
    assert [route.index for route in interfaces.default_routes(family, ETH0)] == [ETH0]
    assert interfaces.default_routes(family, interfaces.index_of("peer0")) == ()
    assert interfaces.route_to(gateway)[0] == ETH0
    with pytest.raises(FileExistsError):
        changes.add_gateway_route(ETH0, default, gateway)
    changes.replace_gateway_route(ETH0, default, f"{gateway}0")
    assert ours() == {(subnet, ""), (default, f"{gateway}0")}
    for destination in subnet, default:
        changes.remove_route(ETH0, destination)
    assert ours() == set()
    assert [route["dev"] for route in show(f"ip -{4 if family == socket.AF_INET else 6} route show {subnet}")] == [
        "peer0"
    ]
    with pytest.raises(ProcessLookupError):
        changes.remove_route(ETH0, subnet)


@in_new_namespace
def test_removing_a_tc_filter_keeps_the_others() -> None:
    changes.remove_bpf_filter(ETH0, tc_filters.INGRESS, 1, 2)
    changes.add_clsact(ETH0)
    for priority in "1", "2":
        accept_all = ("handle", "1", "bpf", "bytecode", "1,6 0 0 4294967295")
        subprocess.run(("tc", "filter", "add", "dev", "eth0", "ingress", "prio", priority, *accept_all), check=True)
    for _ in range(2):
        changes.remove_bpf_filter(ETH0, tc_filters.INGRESS, 1, 2)
    assert set(re.findall(r"pref (\d+)", run("tc filter show dev eth0 ingress"))) == {"1"}


@pytest.mark.parametrize(("rate", "burst"), [(8_000_000, 1_000_000), (1_000_000, 2**32 - 1), (10**11, 10**8)])
@in_new_namespace
def test_bandwidth_limits_may_exceed_32_bits(rate: int, burst: int) -> None:
    limits = (rate, burst, 2 * rate, burst)
    for _ in range(2):
        bandwidth_limits.set_limits("eth0", limits)
    rates = {qdisc["dev"]: 8 * qdisc["options"]["rate"] for qdisc in show("tc qdisc") if qdisc["kind"] == "tbf"}
    assert rates == {"in-eth0": rate, "eth0": 2 * rate}
    assert "Egress Redirect to device in-eth0" in run("tc filter show dev eth0 ingress")
    bandwidth_limits.set_limits("eth0", ())
    assert {qdisc["kind"] for qdisc in show("tc qdisc")} == {"noqueue"}
