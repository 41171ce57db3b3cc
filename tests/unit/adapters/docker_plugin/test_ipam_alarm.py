"""Tests the alarm about networks on which Docker assigns the addresses."""

import pytest

from adapters.docker_plugin.ipam_alarm import ipam_alarms


@pytest.mark.parametrize(
    ("driver", "ipam", "has_alarm"),
    [
        ("weavemesh", {"Driver": "default"}, True),
        ("weavemesh", None, True),
        ("weavemesh", {"Driver": "default", "Config": [{"IPRange": "10.9.1.0/24"}]}, False),
        ("weavemesh", {"Driver": "weavemesh"}, False),
        ("bridge", {"Driver": "default"}, False),
    ],
)
def test_alarm_names_networks_on_which_hosts_would_assign_the_same_addresses(
    driver: str, ipam: object, has_alarm: bool
) -> None:
    assert [item.subject for item in ipam_alarms([{"Name": "shop", "Driver": driver, "IPAM": ipam}])] == [
        "shop"
    ] * has_alarm
