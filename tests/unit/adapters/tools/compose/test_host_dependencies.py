"""Tests the notes on connections between services that run through their host."""

import pytest

from adapters.tools.compose import networks
from adapters.tools.compose.host_dependencies import cut_connections
from adapters.tools.compose.situation import DockerNetwork
from tests.unit.adapters.tools.compose.situations import after, plan, shop, situation

HOST = {"network_mode": "host", "networks": {}}
MQTT = {"published": "1883", "target": 80}
BROKER = {"ports": [MQTT]}
DEPENDS = {"depends_on": {"db": {"condition": "service_started"}}}
EXPORT = "'weave service export shop-db-1883 1883 --on a --network shop_default --to db:80'"
CUT = "on a, web cannot reach db at {}, because db runs elsewhere: place them on the same hosts"
PARTED = "a=web b=db"


def notes(words: str, web: dict, db: dict, **fields: object) -> list[str]:
    every = plan(words, shop(web=web, db=db), **fields).notes
    return [note for note in every if "runs elsewhere" in note or "uses the host's network" in note]


@pytest.mark.parametrize(
    ("settings", "name"),
    [
        (DEPENDS, "localhost"),
        ({"environment": {"URL": "mqtt://localhost:1883"}}, "localhost"),
        ({"environment": {"MQTT_HOST": "127.0.0.1", "MQTT_PORT": "1883"}}, "127.0.0.1"),
        ({"command": ["--broker=[::1]:1883"]}, "[::1]"),
        ({"entrypoint": "run localhost:1883"}, "localhost"),
    ],
)
def test_service_on_the_hosts_network_is_told_to_export_the_port(settings: dict, name: str) -> None:
    assert notes(PARTED, HOST | settings, BROKER) == [f"{CUT.format(name)}, or run {EXPORT}"]
    assert notes("a", HOST | settings, BROKER) == []
    assert notes("a=web,db b=db", HOST | settings, BROKER) == []


def test_export_is_for_the_named_port_and_for_each_host_without_the_server() -> None:
    db = {"ports": [{"published": "9001", "target": 9001}, MQTT | {"protocol": "udp", "host_ip": "127.0.0.1"}]}
    (note,) = notes("a=web b=db,web c=web", HOST | {"environment": {"URL": "localhost:1883"}}, db)
    assert note.endswith(
        "run 'weave service export shop-db-1883-udp 1883/udp --on a --on c --network shop_default --to db:80'; "
        "unlike your 'ports', an export is open on all addresses of its host"
    )


@pytest.mark.parametrize(
    ("settings", "name"),
    [
        ({"environment": {"URL": "host.docker.internal:1883"}}, "host.docker.internal"),
        ({"extra_hosts": ["gate=host-gateway"], "environment": {"URL": "gate:1883"}}, "gate"),
        ({"extra_hosts": ["gate:host-gateway"], "environment": {"URL": "gate:1883"}}, "gate"),
        ({"extra_hosts": {"gate": "host-gateway"}, "environment": {"URL": "gate:1883"}}, "gate"),
    ],
)
def test_service_on_a_shared_network_is_told_to_use_the_name(settings: dict, name: str) -> None:
    assert notes(PARTED, settings, BROKER) == [f"{CUT.format(name)}, or let web connect to db:80"]


@pytest.mark.parametrize(
    "settings", [{"environment": {"HUB": "host.docker.internal:8123"}}, {"extra_hosts": ["gate=host-gateway"]}]
)
def test_server_on_the_hosts_network_is_imported(settings: dict) -> None:
    (note,) = notes(PARTED, settings, HOST)
    assert note.startswith("if web connects to db at ")
    assert notes("", settings, HOST, **after(PARTED, shop(web=settings, db=HOST))) == []
    assert "run 'weave service import shop-db ADDRESS:PORT --on b --network shop_default'" in note


def test_host_name_without_a_port_may_mean_any_published_one() -> None:
    assert notes(PARTED, {"environment": {"DB_HOST": "host.docker.internal"}}, BROKER) == [
        "if web connects to db at host.docker.internal, that fails on a, because db runs elsewhere: place them on the "
        "same hosts, or let web connect to db:80"
    ]


def test_two_services_on_the_hosts_network_need_an_address() -> None:
    assert notes(PARTED, HOST | DEPENDS, HOST) == [f"{CUT.format('localhost')}, or let web connect to an address of b"]


def test_sidecar_has_the_network_of_its_owner() -> None:
    sidecar = {"network_mode": "service:web", "networks": {}, "environment": {"URL": "localhost:1883"}}
    every = plan("a=web,side b=db", shop(web=HOST, db=BROKER, side=sidecar)).notes
    assert any(note.startswith("on a, side cannot reach db at localhost") for note in every)


@pytest.mark.parametrize(
    ("web", "db"),
    [
        (DEPENDS | {"environment": {"URL": "localhost:1883"}}, BROKER),
        ({"environment": {"URL": "host.docker.internal:11434"}}, BROKER),
        ({"environment": {"URL": "my-host.docker.internal:1883"}}, BROKER),
        (HOST | DEPENDS, {}),
    ],
    ids=["own loopback", "another port", "another name", "no port"],
)
def test_other_connections_get_no_note(web: dict, db: dict) -> None:
    assert notes(PARTED, web, db) == []


def test_connection_that_the_files_do_not_show_is_mentioned_once() -> None:
    (note,) = notes(PARTED, HOST, BROKER)
    assert note.startswith("web uses the host's network, and does not find db at localhost")
    assert notes("", HOST, BROKER, **after(PARTED, shop(web=HOST, db=BROKER))) == []


@pytest.mark.parametrize(
    ("existing", "wanted", "is_replaced"), [("true", "false", True), ("0", "false", False), ("true", "true", False)]
)
def test_network_is_recreated_when_the_user_disables_its_multicast(
    existing: str, wanted: str, is_replaced: bool
) -> None:
    project = shop({"driver_opts": {"works.weave.multicast": wanted}})
    present = {"shop_default": DockerNetwork("old", "weavenet", {"works.weave.multicast": existing})}
    assert networks.replaced(project, ["default"], situation(networks=present)) == ["shop_default"] * is_replaced


def test_network_that_keeps_its_driver_is_not_recreated_for_the_multicast_option() -> None:
    project = shop({"driver_opts": {"works.weave.multicast": "false"}})
    present = {"shop_default": DockerNetwork("old", "bridge", {})}
    assert networks.replaced(project, [], situation(networks=present)) == []


def test_server_that_runs_nowhere_is_not_said_to_run_elsewhere() -> None:
    project = shop(web=HOST | DEPENDS, db=BROKER)
    assert list(cut_connections(project, {"web": ("a",), "db": ()}, ["default"], is_new=True)) == []


def test_port_that_another_service_publishes_does_not_name_a_server_on_the_hosts_network() -> None:
    project = shop(web={"environment": {"URL": "host.docker.internal:1883"}}, db=BROKER, hub=HOST)
    placement = {"web": ("a",), "db": ("a", "b"), "hub": ("b",)}
    assert list(cut_connections(project, placement, ["default"], is_new=True)) == []


@pytest.mark.parametrize(("server", "name"), [("My.db", "shop-my-db-1883"), ("d" * 70, "d" * 57 + "-1883")])
def test_advised_export_has_a_valid_name(server: str, name: str) -> None:
    project = shop(web=HOST | {"environment": {"URL": "localhost:1883"}}, db=None, **{server: BROKER})
    (note,) = cut_connections(project, {"web": ("a",), server: ("b",)}, ["default"], is_new=True)
    assert f"'weave service export {name} 1883 " in note
