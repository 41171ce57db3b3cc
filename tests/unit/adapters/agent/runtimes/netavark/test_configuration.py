"""Tests the parsing of Podman's networks, and of the settings of their containers."""

import pytest

from tests.unit.adapters.agent.runtimes.netavark.fake_agent import ID, NETNS, NETWORK, OPTIONS, WWW, Agent


@pytest.mark.parametrize(
    ("name", "names"),
    [("web.1", ("web.1.weave.local.", WWW)), ("web.weave.local", ("web.weave.local.", WWW)), ("", (WWW,))],
)
def test_container_name_and_aliases_are_registered_in_the_weave_domain(name: str, names: tuple[str, ...]) -> None:
    agent = Agent()
    payload = {"container_id": ID, "container_name": name, "network": NETWORK, "network_options": OPTIONS}
    agent.answer("setup", payload, NETNS)
    assert agent.requested[0].names == names


def test_static_ip_mac_and_mtu_are_applied() -> None:
    agent = Agent()
    options = {"static_ips": ["10.32.7.7"], "static_mac": "02:00:00:00:00:AA", "options": {"mtu": "1300"}}
    assert agent.container(network={"options": {"mtu": "1200"}}, **options)[0]
    (interface,) = agent.requested
    assert (interface.addresses, interface.mac, interface.mtu) == (("10.32.7.7/12",), "02:00:00:00:00:aa", 1300)


def test_a_container_gets_an_address_of_each_subnet() -> None:
    agent = Agent()
    subnets = [{"subnet": "10.40.0.0/16", "gateway": "10.40.0.1"}, {"subnet": "10.41.0.0/16"}]
    assert agent.container(network={"subnets": subnets}, static_ips=["10.41.0.5"])[0]
    assert agent.requested[0].addresses == ("10.41.0.5/16", "net:10.40.0.0/16")
    is_ok, output = agent.container(network={"subnets": subnets}, static_ips=["10.32.7.7"])
    assert (is_ok, output) == (
        False,
        {
            "error": "weave: --ip 10.32.7.7 is not in any subnet of the network; "
            "its subnets are: 10.40.0.0/16, 10.41.0.0/16"
        },
    )


@pytest.mark.parametrize("network", [{"internal": True}, {"options": {"no_default_route": "true"}}])
def test_network_without_a_default_route_gets_only_its_configured_routes(network: dict[str, object]) -> None:
    agent = Agent()
    routes = [{"destination": "10.9.0.0/16", "gateway": "10.32.0.9", "metric": None}]
    agent.container(network={**network, "routes": routes})
    assert agent.requested[0].routes == (("10.9.0.0/16", "10.32.0.9"),)


def test_create_records_disabled_dns_except_for_compose_networks() -> None:
    agent = Agent()
    assert agent.create_network(dns_enabled=False)["options"]["dns"] == "false"
    labels = {"com.docker.compose.network": "default"}
    assert "dns" not in agent.create_network(dns_enabled=False, labels=labels)["options"], (
        "Compose does not mean to disable DNS"
    )


@pytest.mark.parametrize(
    ("network", "message"),
    [
        ({"subnets": [{"subnet": "10.90.0.0/16"}]}, "out of bounds"),
        ({"subnets": [{"subnet": "10.40.0.0/16", "gateway": "10.40.0.9"}]}, "--gateway is not supported"),
        ({"subnets": [{"subnet": "10.40.0.0/16", "lease_range": {"start_ip": "10.40.0.9"}}]}, "--ip-range is not"),
        ({"subnets": [{}]}, "--subnet: "),
        ({"subnets": "10.40.0.0/16"}, "subnets must be a list"),
        ({"ipv6_enabled": True}, "--ipv6 requires"),
        ({"ipam_options": {"driver": "host-local"}}, "--ipam-driver is not supported"),
        ({"network_interface": "br0"}, "--interface-name is not supported"),
        ({"options": {"vlan": "7"}}, "unknown option 'vlan'"),
        ({"options": {"mtu": "big"}}, "mtu must be a number of bytes, not 'big'"),
        ({"options": {"no_default_route": "yes"}}, "no_default_route must be true or false, not 'yes'"),
        ({"options": []}, "options must be a JSON object"),
        ({"routes": [{"destination": "10.9.0.0/16", "gateway": "10.32.0.9", "metric": 5}]}, "--route takes"),
        ({"routes": [{"destination": "there", "gateway": "10.32.0.9"}]}, "--route: "),
    ],
)
def test_create_rejects_unsupported_or_invalid_network_options(network: dict[str, object], message: str) -> None:
    assert message in Agent().create_network(**network)
