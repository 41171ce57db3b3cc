"""Tests the typed view of a Docker container, with the nulls and omissions of real daemons."""

import copy
from typing import Any

import pytest

from adapters.shared.docker.container import Mount, State, parse_container

INSPECTED: dict[str, Any] = {
    "Id": "c" * 64,
    "Name": "/web",
    "Path": "/w/w",
    "Args": ["nginx"],
    "State": {"Status": "running", "Running": True, "Pid": 7, "Health": {"Status": "healthy"}},
    "Config": {"Hostname": "h", "Entrypoint": ["/w/w"], "Labels": {"a": ""}, "ExposedPorts": {"80/tcp": {}}},
    "HostConfig": {"NetworkMode": "default", "Dns": ["192.0.2.1"], "RestartPolicy": {"Name": "always"}},
    "Mounts": [{"Type": "bind", "Source": "/shim", "Destination": "/w", "RW": False}],
    "NetworkSettings": {
        "Ports": {"80/tcp": [{"HostIp": "0.0.0.0", "HostPort": "8080"}], "443/tcp": None},
        "Networks": {"bridge": {"IPAMConfig": None, "Aliases": None, "IPAddress": "172.17.0.2", "IPPrefixLen": 16}},
    },
}


def paths_of(value: Any) -> list[tuple[Any, ...]]:
    keys = value if isinstance(value, dict) else range(len(value)) if isinstance(value, list) else ()
    return [path for key in keys for path in [(key,), *((key, *rest) for rest in paths_of(value[key]))]]


def test_an_inspect_result_is_read_and_left_unchanged() -> None:
    document = copy.deepcopy(INSPECTED)
    container = parse_container(document)
    assert container.raw == document == INSPECTED
    assert (container.name, container.entrypoint, container.labels) == ("web", ("/w/w",), {"a": ""})
    assert container.state == State("running", 7, is_running=True, health="healthy")
    assert (container.restart_policy, container.dns_servers, container.shares_network) == (
        "always",
        ("192.0.2.1",),
        False,
    )
    assert container.mounts == (Mount("bind", "", "", "/shim", "/w", is_writable=False),)
    assert (container.exposed_ports, container.published_ports) == (("80/tcp",), {"80/tcp": ("8080",)})
    assert (container.bridge_address, container.networks["bridge"].aliases) == ("172.17.0.2", ())


@pytest.mark.parametrize("value", [None, "", "text", 0, 1.5, [], [None], {}, {"a": None}])
def test_any_value_in_any_place_is_accepted_and_spares_the_other_fields(value: object) -> None:
    for *parents, key in paths_of(INSPECTED):
        document = parent = copy.deepcopy(INSPECTED)
        for step in parents:
            parent = parent[step]
        parent[key] = value
        container, top = parse_container(document), (*parents, key)[0]
        assert top == "State" or container.state.pid == 7
        assert top == "Config" or container.hostname == "h"


def test_null_is_the_same_as_a_missing_field() -> None:
    empty = parse_container({})
    assert parse_container(dict.fromkeys(INSPECTED))._replace(raw={}) == empty
    assert (empty.state, empty.networks, empty.bridge_address) == (State(), {}, "")


def test_the_mounts_of_the_on_disk_configuration_are_read() -> None:
    stored = {"MountPoints": {"/data": {"Type": "volume", "Name": "v", "Destination": "/data", "RW": True}}}
    assert parse_container(stored).mounts == (Mount("volume", "v", "", "", "/data", is_writable=True),)


def test_a_stop_signal_may_be_a_number() -> None:
    assert parse_container({"Config": {"StopSignal": 15}}).stop_signal == "15"
