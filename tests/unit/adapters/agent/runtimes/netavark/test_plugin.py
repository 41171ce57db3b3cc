"""Tests the plugin for netavark, Podman's network backend: its requests to the agent and its responses."""

import pytest

from tests.unit.adapters.agent.runtimes.netavark.fake_agent import GATEWAY, ID, NETNS, NETWORK, WWW, Agent


def test_setup_returns_the_interface_gateway_and_dns_server() -> None:
    agent = Agent()
    is_ok, output = agent.container()
    assert is_ok
    assert output == {
        "interfaces": {
            "eth0": {
                "mac_address": "02:00:00:00:00:01",
                "subnets": [{"ipnet": "10.32.0.2/12", "gateway": GATEWAY}],
            }
        },
        "dns_server_ips": ["169.254.53.53"],
        "dns_search_domains": ["weave.local"],
    }
    assert agent.calls == [f"connect e3e3 eth0 {NETNS} netavark/weave"]
    (interface,) = agent.requested
    assert (interface.addresses, interface.routes) == ((), (("0.0.0.0/0", ""),))
    assert interface.names == ("web.weave.local.", WWW), "the short container ID is not registered"


def test_internal_network_has_no_dns_server() -> None:
    output = Agent().container(network={"internal": True})[1]
    assert (output["dns_server_ips"], output["dns_search_domains"]) == ([], [])


def test_disabled_dns_yields_no_dns_server_and_no_records() -> None:
    agent = Agent()
    assert agent.container(network={"options": {"dns": "false"}})[1]["dns_server_ips"] == []
    assert agent.requested[0].names == ()


def test_failed_setup_is_undone_and_reported_in_the_netavark_format() -> None:
    agent = Agent()
    agent.refusal = f"address 10.32.7.7 is already owned by {ID}"
    message = f"weave: address 10.32.7.7 is already owned by {ID[:12]}"
    assert agent.container() == (False, {"error": message}), "as 'podman ps' shows it"
    assert agent.calls[-1] == "undo eth0"


def test_teardown_prints_nothing_and_releases_a_static_address_immediately() -> None:
    agent = Agent()
    assert agent.container("teardown") == (True, None)
    agent.container("teardown", static_ips=["10.32.7.7"])
    assert agent.calls == ["remove eth0", "remove eth0 chosen"]


def test_create_disables_the_ipam_of_podman() -> None:
    network_config = Agent().create_network()
    assert network_config["ipam_options"] == {"driver": "none"}
    assert {name: network_config[name] for name in ("name", "id", "driver")} == {
        name: NETWORK[name] for name in ("name", "id", "driver")
    }
    assert network_config["options"] == {"weaveRuntimeDir": "/run/other"}


def test_create_sets_the_exposed_host_address_as_gateway_unless_internal() -> None:
    agent = Agent()
    assert agent.create_network(subnets=[{"subnet": "10.40.0.0/16"}])["subnets"] == [
        {"subnet": "10.40.0.0/16", "gateway": "10.40.0.9"}
    ]
    assert agent.calls == ["gateways net:10.40.0.0/16"]
    assert agent.create_network(subnets=[{"subnet": "10.41.0.0/16"}], internal=True)["subnets"] == [
        {"subnet": "10.41.0.0/16"}
    ]


@pytest.mark.parametrize(
    "payload",
    [
        *("", "[]", "{", "{}", '{"container_id": "c1"}', '{"network": 1}'),
        '{"container_id": "c1", "network_options": {"interface_name": "eth0"}}',
        '{"container_id": "c1", "network_options": {"interface_name": "eth0", "static_ips": 7, "aliases": 7}}',
    ],
)
@pytest.mark.parametrize("command", ["setup", "teardown", "create", "jump", ""])
def test_malformed_input_never_crashes_the_plugin(command: str, payload: str) -> None:
    is_ok, output = Agent().answer(command, payload)
    assert is_ok or output["error"].startswith("weave: ")
