"""Tests how a Docker container's inspect result and on-disk configuration are described."""

from __future__ import annotations

from typing import Any

import pytest

from adapters.agent.runtimes.docker.description import Describer, Network, stop_signal
from adapters.shared.docker.container import DockerContainer, parse_container

DESCRIBER = Describer("weave.local.")
CHECK = {"Test": ["CMD-SHELL", "true"]}
OURS, BRIDGE = (
    {"EndpointID": "e1", "IPAddress": "10.32.0.2", "IPPrefixLen": 12, "Gateway": ""},
    {
        "EndpointID": "e2",
        "IPAddress": "172.17.0.2",
        "IPPrefixLen": 16,
        "Gateway": "172.17.0.1",
    },
)
COMPOSE = {"com.docker.compose.project": "shop", "com.docker.compose.service": "DB"}


def container(
    state: dict[str, Any] | None = None, more: dict[str, Any] | None = None, **config: Any
) -> DockerContainer:
    running = {"Running": True, **(state or {})}
    return parse_container({"Id": "c" * 64, "Name": "/one", "State": running, "Config": config, **(more or {})})


@pytest.mark.parametrize(
    ("inspected", "signals", "state"),
    [
        (container(), (), "ready"),
        (container({"Health": {"Status": "starting"}}), (), "starting"),
        (container({"Health": {"Status": "unhealthy"}}), (), "unhealthy"),
        (container({"Health": {"Status": "healthy"}}), (1,), "ready"),
        (container({"Health": {"Status": "healthy"}}), (1, 15), "stopping"),
        (container(StopSignal="SIGQUIT"), (15,), "ready"),
        (container(StopSignal="SIGQUIT"), (3,), "stopping"),
        (container({"Paused": True}), (), "paused"),
        (container({"Restarting": True}), (), "stopped"),
        (container({"Health": {"Status": "unhealthy"}}, Labels={"weave.ignore-health": "true"}), (15,), "ready"),
        (container({"Health": {"Status": "unhealthy"}}, Labels={"weave.ignore-health": "false"}), (), "unhealthy"),
    ],
)
def test_state_follows_the_health_check_and_the_stop_signal(inspected: Any, signals: Any, state: str) -> None:
    assert DESCRIBER.describe(inspected, {}, signals).state == state


@pytest.mark.parametrize(
    ("name", "number"), [("int", 2), ("3", 3), ("SIGRTMIN+3", 37), ("RTMAX-1", 63), ("RTMIN", 34), ("nonsense", 0)]
)
def test_stop_signal_is_read_in_all_of_dockers_forms(name: str, number: int) -> None:
    assert stop_signal(container(StopSignal=name)) == number


@pytest.mark.parametrize(("check", "state"), [(CHECK, "starting"), ({"Test": ["NONE"]}, "ready"), (None, "ready")])
def test_stored_health_is_ignored_before_a_start(check: Any, state: str) -> None:
    stored = container({"Running": False, "Health": {"Status": "unhealthy"}}, Healthcheck=check)
    assert DESCRIBER.describe_stored(stored, "e1").state == state


@pytest.mark.parametrize(
    ("networks", "is_internal", "others"),
    [
        ({"weave": OURS}, False, [("docker_gwbridge", True)]),
        ({"weave": OURS}, True, []),
        ({"weave": OURS, "bridge": BRIDGE}, False, [("bridge", True)]),
        ({"none": {"EndpointID": "e3", "IPAddress": ""}}, False, []),
    ],
)
def test_other_interfaces_include_the_hidden_gateway(networks: Any, is_internal: bool, others: Any) -> None:
    inspected = container(more={"NetworkSettings": {"Networks": networks}})
    endpoints = DESCRIBER.describe(inspected, {"weave": Network(True, is_internal)}, ()).endpoints
    assert [(item.network, item.has_gateway) for item in endpoints if not item.is_ours] == others


@pytest.mark.parametrize(
    ("config", "reserved"),
    [
        ({"Labels": COMPOSE}, ("db.weave.local.",)),
        ({"Labels": {**COMPOSE, "com.docker.compose.oneoff": "True"}}, ()),
        ({"Labels": COMPOSE, "Domainname": "shop.weave.local"}, ("one.shop.weave.local.", "db.shop.weave.local.")),
        ({"Hostname": "web"}, ()),
    ],
)
def test_service_and_names_in_a_group_are_reserved(config: Any, reserved: tuple[str, ...]) -> None:
    assert DESCRIBER.describe(container(**config), {}, ()).reserved == reserved


@pytest.mark.parametrize(
    ("change", "has_volume"),
    [
        ({}, True),
        ({"Name": "a" * 64}, False),
        ({"RW": False}, False),
        ({"Type": "bind"}, False),
        ({"Driver": "x"}, False),
    ],
)
def test_only_writable_named_local_volumes_count(change: Any, has_volume: bool) -> None:
    mount = {"Type": "volume", "Name": "shop_data", "Driver": "local", "RW": True, **change}
    assert DESCRIBER.describe(container(more={"Mounts": [mount]}), {}, ()).has_volume == has_volume


def test_only_labels_with_a_prefix_are_shared_and_only_while_the_container_runs() -> None:
    describer = Describer("weave.local.", label_prefixes=("traefik.", "works."))
    config = {"Labels": {"traefik.a": "1", "secret": "2", "works.weave.changes": "3"}, "ExposedPorts": {"80/tcp": {}}}
    description = describer.describe(container(**config), {}, ())
    assert (description.labels, description.ports) == ((("traefik.a", "1"),), ("80/tcp",))
    assert describer.describe_stored(container({"Running": False}, **config), "e1").labels == ()
    assert DESCRIBER.describe(container(**config), {}, ()).labels is None
