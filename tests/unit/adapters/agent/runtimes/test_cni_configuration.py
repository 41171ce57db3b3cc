"""Tests parsing of the CNI network configuration: Weave Net's keys, the CNI conventions, and invalid values."""

from __future__ import annotations

import json
from typing import Any

import pytest

from adapters.agent.runtimes.cni.configuration import RequestedInterface, wanted
from adapters.agent.runtimes.cni.request import BAD_CONFIGURATION, UNSUPPORTED, CniError, parse
from core.types import subnet_of

DEFAULT = (subnet_of("10.32.0.0/12"), subnet_of("fd00::/64"))


def asked(config: dict[str, Any] | None = None, arguments: str = "") -> RequestedInterface:
    """Return what a configuration asks for, with the arguments of CNI_ARGS."""
    text = json.dumps({"cniVersion": "1.0.0", "name": "pods", **(config or {})})
    return wanted(parse(f"CNI_COMMAND=ADD\nCNI_ARGS={arguments}\n\n{text}".encode()), "weave", DEFAULT)


def test_weave_nets_own_configuration_leaves_everything_open() -> None:
    assert asked({"type": "weave-net", "hairpinMode": True}) == RequestedInterface((), "", None, "", 0, (), {})


@pytest.mark.parametrize(
    ("config", "arguments", "addresses"),
    [
        ({"ipam": {"type": "weave-ipam", "subnet": "10.40.0.0/16"}}, "", ("net:10.40.0.0/16",)),
        ({"ipam": {"ips": ["10.32.0.9"]}}, "", ("10.32.0.9/12",)),
        ({"ipam": {"subnet": "10.40.0.0/16", "ips": [{"address": "10.40.0.9"}]}}, "", ("10.40.0.9/16",)),
        ({"args": {"cni": {"ips": ["10.9.0.1/24"]}}, "ipam": {"ips": ["10.32.0.9"]}}, "", ("10.9.0.1/24",)),
        ({"runtimeConfig": {"ips": ["10.32.0.7", "fd00::7"]}}, "IP=10.32.0.8", ("10.32.0.7/12", "fd00::7/64")),
        ({}, "IgnoreUnknown=1;IP=10.32.0.8", ("10.32.0.8/12",)),
    ],
)
def test_addresses_may_be_named_in_several_places(
    config: dict[str, Any], arguments: str, addresses: tuple[str, ...]
) -> None:
    assert asked(config, arguments).addresses == addresses


def test_routes_may_name_a_gateway_or_leave_it_to_us() -> None:
    routes = [{"dst": "10.0.0.0/8"}, {"dst": "0.0.0.0/0", "gw": "10.32.0.254"}]
    assert asked({"ipam": {"routes": routes}}).routes == (("10.0.0.0/8", ""), ("0.0.0.0/0", "10.32.0.254"))
    assert asked({"ipam": {"routes": []}}).routes == ()


def test_capabilities_mac_and_dns_come_first() -> None:
    runtime = {"mac": "02:AA:00:00:00:01", "dns": {"servers": ["1.1.1.1"], "searches": ["x"]}}
    found = asked({"runtimeConfig": runtime, "dns": {"nameservers": ["9.9.9.9"]}, "mtu": 1300}, "MAC=02:00:00:00:00:02")
    assert (found.mac, found.mtu) == ("02:aa:00:00:00:01", 1300)
    assert found.dns == {"nameservers": ["1.1.1.1"], "search": ["x"]}


@pytest.mark.parametrize(
    ("config", "code", "why"),
    [
        ({"isGateway": True}, UNSUPPORTED, "isGateway"),
        ({"ipMasq": True}, UNSUPPORTED, "ipMasq"),
        ({"ipam": {"type": "host-local"}}, UNSUPPORTED, "host-local"),
        ({"bridge": "br0"}, BAD_CONFIGURATION, "the agent uses weave"),
        ({"mtu": "big"}, BAD_CONFIGURATION, "mtu"),
        ({"mtu": 1 << 64}, BAD_CONFIGURATION, "mtu"),
        ({"runtimeConfig": {"bandwidth": {"ingressRate": 1 << 64}}}, BAD_CONFIGURATION, "ingressRate"),
        ({"ipam": []}, BAD_CONFIGURATION, "ipam"),
        ({"ipam": {"ips": ["10.9.0.1"]}}, BAD_CONFIGURATION, "not in any subnet"),
        ({"ipam": {"gateway": "x"}}, BAD_CONFIGURATION, "x"),
        ({"ipam": {"routes": ["x"]}}, BAD_CONFIGURATION, "ipam"),
        ({"ipam": {"routes": [{"gw": "10.32.0.1"}]}}, BAD_CONFIGURATION, "dst"),
    ],
)
def test_what_cannot_be_had_is_refused(config: dict[str, Any], code: int, why: str) -> None:
    with pytest.raises(CniError, match=why) as caught:
        asked(config)
    assert caught.value.code == code


@pytest.mark.parametrize(
    ("bandwidth", "limits"),
    [
        ({}, ()),
        ({"ingressRate": 0, "egressRate": 0}, ()),
        ({"ingressRate": 8_000_000, "ingressBurst": 1_000_000}, (8_000_000, 1_000_000, 0, 0)),
        ({"egressRate": 80_000_000, "egressBurst": (1 << 32) - 1}, (0, 0, 80_000_000, 4_000_000)),
        ({"egressRate": 1_000, "egressBurst": 1}, (0, 0, 1_000, 524_288)),
    ],
)
def test_bandwidth_has_a_burst_that_lets_packets_pass(bandwidth: dict[str, int], limits: tuple[int, ...]) -> None:
    assert asked({"runtimeConfig": {"bandwidth": bandwidth}}).limits == limits


def test_bandwidth_is_a_number() -> None:
    with pytest.raises(CniError, match="ingressRate and ingressBurst must be numbers"):
        asked({"runtimeConfig": {"bandwidth": {"ingressRate": "8M"}}})
