"""Tests what `weave doctor` reports about the gateway bridge, and about the range of named networks."""

import pytest

from adapters.agent.doctor.docker_networks import gateway_findings, network_findings
from adapters.shared.docker.gateway_bridge import HOST_BINDING, ICC, IPV6, MASQUERADE, MTU, bridge_settings
from core.health.diagnostic import INFO, WARNING, Finding

LOCAL = {HOST_BINDING: "127.0.0.1"}
BRIDGE = {"Name": "docker_gwbridge", "Options": None}


@pytest.mark.parametrize(
    ("args", "config", "expected"),
    [
        (f"--default-network-opt bridge={HOST_BINDING}=127.0.0.1 --userland-proxy", {}, (LOCAL, True)),
        (f"--userland-proxy=false --default-network-opt=bridge={HOST_BINDING}=127.0.0.1", {}, (LOCAL, False)),
        ("", {"default-network-opts": {"bridge": LOCAL}, "userland-proxy": False}, (LOCAL, False)),
        (f"--default-network-opt overlay={MTU}=1400", {"default-network-opts": ["bridge"]}, ({}, True)),
    ],
)
def test_settings_come_from_flags_or_the_configuration_file(args: str, config: dict, expected: tuple) -> None:
    assert bridge_settings(args.split(), config) == expected


@pytest.mark.parametrize(
    ("networks", "defaults", "verdicts"),
    [
        ([{"Driver": "weavenet"}], LOCAL, []),
        ([BRIDGE], {IPV6: "true"}, [WARNING]),
        ([{**BRIDGE, "EnableIPv6": True}], {IPV6: "true"}, []),
        ([{**BRIDGE, "Options": {MASQUERADE: "true"}}], {MASQUERADE: "false"}, [WARNING]),
        ([BRIDGE], {"com.docker.network.host_ipv4": "192.0.2.7"}, [WARNING]),
        ([BRIDGE], {ICC: "true", IPV6: "0", MASQUERADE: "1"}, []),
        ([BRIDGE], {**LOCAL, MTU: "1400"}, [WARNING, WARNING]),
        ([BRIDGE], {HOST_BINDING: "0.0.0.0"}, []),
        ([{**BRIDGE, "Options": LOCAL}], LOCAL, []),
    ],
)
def test_defaults_that_the_bridge_lacks_are_reported(networks: list, defaults: dict, verdicts: list[str]) -> None:
    assert [item.verdict for item in gateway_findings(networks, defaults, has_userland_proxy=True)] == verdicts


def test_route_inside_the_range_is_information_on_a_host_without_the_driver() -> None:
    assert [item.verdict for item in network_findings(None, Finding(WARNING, "address range", "a route"))] == [INFO]
