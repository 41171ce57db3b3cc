"""Tests over generated network configurations that CHECK accepts whatever ADD has built, and nothing less."""

import os
from collections.abc import Iterator
from typing import Any

import pytest
from hypothesis import HealthCheck, example, given, settings
from hypothesis import strategies as st

from core.defaults import DNS_SERVER_IPV6, DNS_SERVER_SUBNET
from tests.runtimes.cni_world import CONFIG, CniHost
from tests.support.labs import consensus, lab_file, quiet_lab

RANGE, NARROW, OUTSIDE, IPV6 = "10.32.0.0/12", "10.33.0.0/24", "10.9.0.0/24", "fd00:9::/64"
ADDRESSES = {RANGE: None, NARROW: None, OUTSIDE: "10.9.0.7/24", IPV6: "FD00:9:0::7/64"}
"""The static address in each subnet; None for one that is allocated."""
GATEWAYS = {
    RANGE: ("", "10.32.9.1", "10.32.9.2"),
    NARROW: ("", "10.33.0.201", "10.33.0.202"),
    OUTSIDE: ("10.9.0.1", "10.9.0.2"),
    IPV6: ("fd00:9::1", "FD00:9:0::2", "fe80::1"),
}
"""An empty one stands for the host."""
IPV4_DESTINATIONS = ("0.0.0.0/0", RANGE, NARROW, OUTSIDE, "192.0.2.0/24", "224.0.0.0/4", DNS_SERVER_SUBNET)
IPV6_DESTINATIONS = ("::/0", IPV6, "2001:DB8::/32", "fe80::/64", "ff00::/8", f"{DNS_SERVER_IPV6}/128")
IGNORED_FIELDS = {"table": 7, "priority": 5, "mtu": 1200, "advmss": 1100, "scope": 0}


@pytest.fixture(scope="module")
def host() -> Iterator[CniHost]:
    """A host that no other test shares, because it gets an address in each allocated subnet."""
    with quiet_lab(lab_file(f"chk{os.getpid() % 100_000}", "A", launch=consensus(1))) as lab:
        yield CniHost(lab)


@st.composite
def configurations(draw: st.DrawFn) -> dict[str, Any]:
    subnet = draw(st.sampled_from(list(ADDRESSES)))
    gateways = st.sampled_from(GATEWAYS[subnet])
    route = st.fixed_dictionaries(
        {"dst": st.sampled_from(IPV6_DESTINATIONS if subnet == IPV6 else IPV4_DESTINATIONS)},
        optional={"gw": gateways, **{name: st.just(value) for name, value in IGNORED_FIELDS.items()}},
    )
    addresses = {"ips": [ADDRESSES[subnet]]} if ADDRESSES[subnet] else {"subnet": subnet}
    ipam = addresses | {"gateway": draw(gateways), "routes": draw(st.none() | st.lists(route, max_size=4))}
    version, mtu = draw(st.sampled_from(("0.4.0", "1.0.0", "1.1.0"))), draw(st.sampled_from((0, 1300, 9000)))
    return CONFIG | {"cniVersion": version, "mtu": mtu, "ipam": ipam}


def with_routes(*routes: dict[str, str]) -> dict[str, Any]:
    return CONFIG | {"ipam": {"routes": list(routes)}}


@settings(max_examples=20, deadline=None, suppress_health_check=list(HealthCheck))
@given(configs=st.lists(configurations(), min_size=1, max_size=2, unique_by=lambda it: str(it["ipam"].get("ips"))))
@example(configs=[with_routes({"dst": RANGE})])
@example(configs=[with_routes({"dst": DNS_SERVER_SUBNET})])
@example(configs=[with_routes({"dst": OUTSIDE, "gw": "10.32.9.1"}, {"dst": OUTSIDE, "gw": "10.32.9.2"})])
def test_check_accepts_whatever_add_has_built(host: CniHost, configs: list[dict[str, Any]]) -> None:
    container, netns = host.sandbox()
    interfaces = {f"eth{number}": config for number, config in enumerate(configs)}
    try:
        results = {
            ifname: host.must_invoke("ADD", container, netns, config=config, CNI_IFNAME=ifname)
            for ifname, config in interfaces.items()
        }
        for ifname, config in interfaces.items():
            checked = config | {"prevResult": results[ifname]}
            host.must_invoke("CHECK", container, netns, config=checked, CNI_IFNAME=ifname)
    finally:
        for ifname, config in interfaces.items():
            host.must_invoke("DEL", container, netns, config=config, CNI_IFNAME=ifname)


@pytest.mark.parametrize("next_hop", [("via", "10.32.9.2"), ("dev", "eth0")], ids=["other gateway", "no gateway"])
def test_check_rejects_a_route_whose_gateway_has_changed(host: CniHost, next_hop: tuple[str, str]) -> None:
    container, netns = host.sandbox()
    config = with_routes({"dst": OUTSIDE, "gw": "10.32.9.1"})
    config["prevResult"] = host.must_invoke("ADD", container, netns, config=config)
    host.inside(netns, "ip", "route", "replace", OUTSIDE, *next_hop)
    assert f"lacks route {OUTSIDE}" in host.invoke("CHECK", container, netns, config)[1]["msg"]
    host.must_invoke("DEL", container, netns, config=config)
