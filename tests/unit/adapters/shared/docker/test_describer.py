"""Tests how a Docker container's inspect result and on-disk configuration are described."""

from pathlib import Path
from typing import Any

import pytest

from adapters.shared.docker.container import DockerContainer, parse_container
from adapters.shared.docker.describer import Describer, stop_signal
from adapters.shared.docker.networks import Join, Network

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
PORTS = {"80/tcp": {}, "80": {}, "8000": {}, "53/udp": {}}
JOIN = Join("e1", "n1", "weave", True, "/run/sandbox", "/var/lib/docker")
WEAVE = {"weave": Network("weave", is_ours=True)}


def container(
    state: dict[str, Any] | None = None, more: dict[str, Any] | None = None, **config: Any
) -> DockerContainer:
    running = {"Running": True, **(state or {})}
    return parse_container({"Id": "c" * 64, "Name": "/one", "State": running, "Config": config, **(more or {})})


@pytest.mark.parametrize(
    ("inspected", "state"),
    [
        (container(), "ready"),
        (container({"Health": {"Status": "starting"}}), "starting"),
        (container({"Health": {"Status": "unhealthy"}}), "unhealthy"),
        (container({"Health": {"Status": "healthy"}}), "ready"),
        (container({"Paused": True}), "paused"),
        (container({"Restarting": True}), "stopped"),
    ],
)
def test_state_follows_the_health_check(inspected: Any, state: str) -> None:
    assert DESCRIBER.describe(inspected, {}).state == state


@pytest.mark.parametrize(
    ("config", "field", "value"),
    [
        ({"Labels": {"weave.ignore-health": "true"}}, "ignores_health", True),
        ({"Labels": {"weave.ignore-health": "false"}}, "ignores_health", False),
        ({"Labels": {"works.weave.replicated": "true"}}, "is_replicated", True),
        ({}, "is_replicated", False),
        ({}, "stop_signal", 15),
        ({}, "stop_timeout_s", 10),
        ({"StopTimeout": 0}, "stop_timeout_s", 0),
        ({"StopTimeout": -1}, "stop_timeout_s", -1),
        ({"StopTimeout": 2**62}, "stop_timeout_s", -1),
        ({"Labels": {"com.docker.compose.depends_on": ""}}, "depends_on", ()),
        ({"Labels": {"com.docker.compose.depends_on": "db:service_healthy:false,a"}}, "depends_on", ("a", "db")),
        ({"Labels": {"secret": "1"}}, "policy_labels", ()),
    ],
)
def test_settings_are_read(config: Any, field: str, value: object) -> None:
    assert getattr(DESCRIBER.describe(container(**config), {}), field) == value


@pytest.mark.parametrize(
    ("name", "number"), [("int", 2), ("3", 3), ("SIGRTMIN+3", 37), ("RTMAX-1", 63), ("RTMIN", 34), ("nonsense", 0)]
)
def test_stop_signal_is_read_in_all_of_dockers_forms(name: str, number: int) -> None:
    assert stop_signal(container(StopSignal=name)) == number


@pytest.mark.parametrize(("check", "state"), [(CHECK, "starting"), ({"Test": ["NONE"]}, "ready"), (None, "ready")])
def test_stored_health_is_ignored_before_a_start(check: Any, state: str) -> None:
    stored = container({"Running": False, "Health": {"Status": "unhealthy"}}, Healthcheck=check)
    assert DESCRIBER.describe_joining(stored, {}, JOIN).state == state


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
    endpoints = DESCRIBER.describe(inspected, {"weave": Network("weave", True, is_internal)}).endpoints
    assert [(item.network, item.has_gateway) for item in endpoints if not item.is_ours] == others


def test_only_endpoints_on_our_networks_have_the_namespace() -> None:
    inspected = container({"Pid": 77}, {"NetworkSettings": {"Networks": {"weave": OURS, "bridge": BRIDGE}}})
    endpoints = DESCRIBER.describe(inspected, WEAVE).endpoints
    assert {item.network: item.netns for item in endpoints} == {"bridge": "", "weave": "/proc/77/ns/net"}


@pytest.mark.parametrize("key", ["weave", "n1"])
def test_joining_container_has_its_aliases_and_labels_but_no_address_of_its_last_run(key: str) -> None:
    networks = {key: {**OURS, "EndpointID": "old", "Aliases": ["api"]}, "back": {**BRIDGE, "Links": ["/db:/one/sql"]}}
    stored = container({"Running": False}, {"NetworkSettings": {"Networks": networks}}, Labels={"app": "web"})
    description = DESCRIBER.describe_joining(stored, {}, JOIN)
    back, ours = description.endpoints
    assert (ours.network, ours.holder, ours.aliases, ours.netns) == ("weave", "endpoint-e1", ("api",), "/run/sandbox")
    assert (back.cidr, back.links, back.has_relay) == ("", (("db", "sql"),), False)
    assert (description.namespace, description.policy_labels) == ("default", ("app=web",))


@pytest.mark.parametrize(
    ("other", "joins_internal", "is_internal"),
    [
        (Network("back", is_internal=True), True, True),
        (Network("back", is_known=False), True, True),
        (Network("back"), True, False),
        (Network("back", is_internal=True), False, False),
    ],
)
def test_joining_container_is_internal_unless_a_network_is_known_to_have_a_way_out(
    other: Network, joins_internal: bool, is_internal: bool
) -> None:
    stored = container({"Running": False}, {"NetworkSettings": {"Networks": {"back": BRIDGE}}})
    join = JOIN._replace(is_internal=joins_internal)
    assert DESCRIBER.describe_joining(stored, {"back": other}, join).is_internal == is_internal


def test_files_do_not_say_whether_a_container_runs() -> None:
    description = DESCRIBER.describe_stored(container(more={"NetworkSettings": {"Networks": {"weave": OURS}}}), WEAVE)
    assert (description.state, [item.holder for item in description.endpoints]) == ("", [""])


def test_relay_is_left_out_by_the_option_of_its_network_or_of_the_agent() -> None:
    without_default = Describer("weave.local.", relay_on_default=False)
    networks = (WEAVE["weave"], Network("mine", True), Network("mine", True, wants_relay=False), Network("back"))
    assert [DESCRIBER.has_relay(network) for network in networks] == [True, True, False, False]
    assert [without_default.has_relay(network) for network in networks] == [False, True, False, False]


def test_description_with_null_members_is_accepted() -> None:
    document = {"Config": None, "State": None, "HostConfig": None, "NetworkSettings": {"Networks": {"weave": None}}}
    assert DESCRIBER.describe(parse_container(document), WEAVE).endpoints[0].holder == ""


@pytest.mark.parametrize(
    ("change", "has_volume"),
    [
        ({}, True),
        ({"Name": "a" * 64}, True),
        ({"RW": False}, False),
        ({"Type": "bind"}, False),
        ({"Driver": "x"}, False),
    ],
)
def test_only_writable_local_volumes_count(change: Any, has_volume: bool) -> None:
    mount = {"Type": "volume", "Name": "shop_data", "Driver": "local", "RW": True, **change}
    assert DESCRIBER.describe(container(more={"Mounts": [mount]}), {}).has_volume == has_volume


def test_only_labels_with_a_prefix_are_shared_and_only_while_the_container_runs() -> None:
    describer = Describer("weave.local.", label_prefixes=("traefik.", "works."))
    config = {"Labels": {"traefik.a": "1", "secret": "2", "works.weave.changes": "3"}, "ExposedPorts": PORTS}
    description = describer.describe(container(**config), {})
    assert (description.labels, description.ports) == ((("traefik.a", "1"),), ("53/udp", "80/tcp", "8000/tcp"))
    assert describer.describe_joining(container({"Running": False}, **config), {}, JOIN).labels == ()
    assert DESCRIBER.describe(container(**config), {}).labels is None


@pytest.mark.parametrize(
    ("source", "is_data"), [("shop/pgdata", True), ("shop", True), ("shop/Caddyfile", False), ("shop-media", False)]
)
def test_only_directories_inside_the_project_are_data(tmp_path: Path, source: str, is_data: bool) -> None:
    for directory in ("shop/pgdata", "shop-media"):
        (tmp_path / directory).mkdir(parents=True)
    (tmp_path / "shop/Caddyfile").touch()
    mounts = {"Mounts": [{"Type": "bind", "Source": str(tmp_path / source), "RW": True}]}
    inspected = container(more=mounts, Labels={"com.docker.compose.project.working_dir": str(tmp_path / "shop")})
    assert DESCRIBER.describe(inspected, {}).has_volume == is_data


@pytest.mark.parametrize(
    ("status", "code", "policy", "is_clean"),
    [
        ("exited", 0, "no", True),
        ("exited", 0, "on-failure", True),
        ("exited", 1, "no", False),
        ("exited", 0, "always", False),
        ("exited", 0, "unless-stopped", False),
        ("created", 0, "no", False),
    ],
)
def test_only_a_job_exits_cleanly(status: str, code: int, policy: str, is_clean: bool) -> None:
    state = {"Running": False, "Status": status, "ExitCode": code}
    inspected = container(state, {"HostConfig": {"RestartPolicy": {"Name": policy}}})
    assert DESCRIBER.describe(inspected, {}).has_exited_cleanly == is_clean


def test_restarts_are_described() -> None:
    description = DESCRIBER.describe(container({"Restarting": True}, {"RestartCount": 7}), {})
    assert (description.is_restarting, description.restart_count) == (True, 7)


@pytest.mark.parametrize("is_running", [True, False])
def test_only_bridges_of_a_running_container_are_listed(is_running: bool) -> None:
    networks = {"back": Network("back", is_bridge=True), "macvlan": Network("macvlan"), **WEAVE}
    inspected = container({"Running": is_running}, {"NetworkSettings": {"Networks": dict.fromkeys(networks, BRIDGE)}})
    assert DESCRIBER.describe(inspected, networks).bridges == ("back",) * is_running


@pytest.mark.parametrize(
    ("error", "category"),
    [
        ("", ""),
        (
            "driver failed programming external connectivity: Bind for :::80 failed: port is already allocated",
            "port-in-use",
        ),
        ("Error starting userland proxy: listen tcp4 0.0.0.0:80: bind: address already in use", "port-in-use"),
        ("failed to set up container networking: … 0.0.0.0:53/udp: address already in use", "port-in-use"),
        ("failed to set up container networking: Address already in use", "network"),
        ("listen tcp4 192.0.2.1:80: bind: cannot assign requested address", "host-address"),
        ("error while mounting volume '/x': data: username=anna,password=s3cret: permission denied", "mount"),
        ('unable to start container process: exec: "/run.sh": permission denied: unknown', "command"),
        ('error gathering device information while adding custom device "/dev/ttyUSB0"', "device"),
        ("failed to initialize logging driver: dial tcp 127.0.0.1:24224: connection refused", "logging"),
        ("write /var/lib/docker/containers/c/hosts: no space left on device", "disk-full"),
        ("unable to find user s3cret", "other"),
    ],
)
def test_only_the_category_of_a_start_error_is_described(error: str, category: str) -> None:
    description = DESCRIBER.describe(container({"Running": False, "Error": error}), {})
    assert description.start_error == category
    assert "s3cret" not in repr(description)


@pytest.mark.parametrize("mode", ["shop_default", "host", "none", "container:vpn"])
def test_only_a_container_with_its_own_interfaces_has_its_own_network(mode: str) -> None:
    description = DESCRIBER.describe(container(more={"HostConfig": {"NetworkMode": mode}}), {})
    assert description.has_own_network == (mode == "shop_default")


def test_only_bridges_can_be_covered_and_published_ports_are_described() -> None:
    networks = {"lan": Network("lan"), "private": Network("private", is_bridge=True)}
    ports = {"80/tcp": [{"HostIp": "127.0.0.1", "HostPort": "8080"}], "81/tcp": None}
    settings = {"Networks": dict.fromkeys(("bridge", *networks), BRIDGE), "Ports": ports}
    described = DESCRIBER.describe(container(more={"NetworkSettings": settings}), networks)
    assert {item.network: item.is_bridge for item in described.endpoints} == {
        "bridge": True,
        "lan": False,
        "private": True,
    }
    assert described.published == ("127.0.0.1 8080 80/tcp",)
