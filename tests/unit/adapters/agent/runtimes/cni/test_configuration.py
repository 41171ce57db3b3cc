"""Tests parsing of the CNI network configuration: Weave Net's keys, the CNI conventions, and invalid values."""

import json
from typing import Any

import pytest

from adapters.agent.runtimes.cni.configuration import RequestedInterface, wanted
from adapters.agent.runtimes.cni.request import BAD_CONFIGURATION, UNSUPPORTED, CniError, parse
from core.types import subnet_of

DEFAULT = (subnet_of("10.32.0.0/12"), subnet_of("fd00::/64"))


def requested(config: dict[str, Any] | None = None, arguments: str = "") -> RequestedInterface:
    """Return the interface that a network configuration and `CNI_ARGS` request."""
    text = json.dumps({"cniVersion": "1.0.0", "name": "pods", **(config or {})})
    return wanted(parse(f"CNI_COMMAND=ADD\nCNI_ARGS={arguments}\n\n{text}".encode()), "weave", DEFAULT)


def test_default_weave_net_config_requests_no_specific_settings() -> None:
    assert requested({"type": "weave-net", "hairpinMode": True}) == RequestedInterface(
        (), "", None, "", 0, (), {}, is_runtime_owned=True
    )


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
def test_addresses_are_read_from_ipam_args_runtime_config_and_cni_args(
    config: dict[str, Any], arguments: str, addresses: tuple[str, ...]
) -> None:
    assert requested(config, arguments).addresses == addresses


def test_route_gateway_is_optional() -> None:
    routes = [{"dst": "10.0.0.0/8"}, {"dst": "0.0.0.0/0", "gw": "10.32.0.254"}]
    assert requested({"ipam": {"routes": routes}}).routes == (("10.0.0.0/8", ""), ("0.0.0.0/0", "10.32.0.254"))
    assert requested({"ipam": {"routes": []}}).routes == ()


def test_runtime_config_takes_precedence_for_mac_and_dns() -> None:
    runtime = {"mac": "02:AA:00:00:00:01", "dns": {"servers": ["1.1.1.1"], "searches": ["x"]}}
    interface = requested(
        {"runtimeConfig": runtime, "dns": {"nameservers": ["9.9.9.9"]}, "mtu": 1300}, "MAC=02:00:00:00:00:02"
    )
    assert (interface.mac, interface.mtu) == ("02:aa:00:00:00:01", 1300)
    assert interface.dns == {"nameservers": ["1.1.1.1"], "search": ["x"]}


@pytest.mark.parametrize(
    ("config", "code", "message"),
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
def test_unsupported_or_invalid_config_is_rejected_with_a_cni_error_code(
    config: dict[str, Any], code: int, message: str
) -> None:
    with pytest.raises(CniError, match=message) as caught:
        requested(config)
    assert caught.value.code == code


@pytest.mark.parametrize(
    ("bandwidth", "limits"),
    [
        ({}, ()),
        ({"ingressRate": 0, "egressRate": 0}, ()),
        ({"ingressRate": 8_000_000, "ingressBurst": 1_000_000}, (8_000_000, 1_000_000, 0, 0)),
        ({"egressRate": 80_000_000, "egressBurst": (1 << 32) - 1}, (0, 0, 80_000_000, 4_000_000)),
        ({"egressRate": 80_000_000, "egressBurst": (1 << 31) - 1}, (0, 0, 80_000_000, 4_000_000)),
        ({"egressRate": 1_000, "egressBurst": 1}, (0, 0, 1_000, 524_288)),
    ],
)
def test_bandwidth_burst_is_clamped_to_a_usable_size(bandwidth: dict[str, int], limits: tuple[int, ...]) -> None:
    assert requested({"runtimeConfig": {"bandwidth": bandwidth}}).limits == limits


def test_non_numeric_bandwidth_is_rejected() -> None:
    with pytest.raises(CniError, match="ingressRate and ingressBurst must be numbers"):
        requested({"runtimeConfig": {"bandwidth": {"ingressRate": "8M"}}})


def test_keys_match_in_any_case_as_in_plugins_written_in_go() -> None:
    # As containerd sends them: its structs have no JSON tags.
    bandwidth = {"IngressRate": 8_000_000, "IngressBurst": 4294967295, "EgressRate": 0, "EgressBurst": 0}
    dns = {"Servers": ["10.96.0.10"], "Searches": ["cluster.local"], "Options": None}
    interface = requested(
        {"runtimeConfig": {"bandwidth": bandwidth, "dns": dns}, "MTU": 1300, "IPAM": {"Routes": [{"Dst": "::/0"}]}}
    )
    assert interface.limits == (8_000_000, 524_288, 0, 0)
    assert interface.dns == {"nameservers": ["10.96.0.10"], "search": ["cluster.local"]}
    assert (interface.mtu, interface.routes) == (1300, (("::/0", ""),))
