"""Tests which routers the migration gateway dials, and how it is removed."""

import json
import time
from collections.abc import Iterator
from dataclasses import replace

import pytest

from adapters.shared import agent_process
from adapters.shared.command_line import Failure
from adapters.shared.weave_net.paths import gateway_socket, node_state_file
from adapters.tools.migration import gateway
from adapters.tools.migration.router import Router
from tests.unit.adapters.command.fake_servers import FakeHost, FakeServer, listening
from tests.unit.adapters.tools.migration.old_router import REPORT, REPORT_TEXT, add_router


def test_without_discovery_only_the_neighbours_of_this_host_are_dialled() -> None:
    host2, _, host3 = (peer.name for peer in REPORT.peers)
    chain = tuple(conn for conn in REPORT.connections if {conn.source, conn.target} != {host2, host3})
    report = replace(REPORT, connections=chain)
    assert gateway.addresses_of_others(report) == ["192.0.2.1:6783", "192.0.2.3:6783"]
    assert gateway.addresses_of_others(replace(report, has_discovery=False)) == ["192.0.2.1:6783"]


def test_connect_adds_the_port_of_the_network_and_dials_lost_routers_again(fake_host: FakeHost) -> None:
    with pytest.raises(Failure, match="does not run the migration gateway"):
        gateway.connect(["192.0.2.7"])
    agent_process.write_options(fake_host.runtime, ["--name=::1", "--docker-api=", "--port=7000"])
    with listening(gateway_socket(fake_host.data)) as api:
        api.responses["GET /report"] = REPORT_TEXT
        gateway.connect(["192.0.2.7", "192.0.2.8:1"])
    assert api.changes == [f"POST /connect?peer=192.0.2.{end}" for end in ("7:7000", "8:1", "1:7000")]


@pytest.mark.parametrize("is_node", [False, True])
def test_removal_leaves_docker_alone_on_a_kubernetes_node(fake_host: FakeHost, is_node: bool) -> None:
    gateway_socket(fake_host.data).parent.mkdir(parents=True)
    if is_node:
        node_state_file(fake_host.data).touch()
    gateway.remove()
    assert not gateway.is_here()
    removals = ["DELETE /containers/weave-gateway?force=1&v=0", "DELETE /networks/weave-gateway"]
    assert fake_host.docker.changes == ([] if is_node else removals)


@pytest.fixture
def routers(fake_host: FakeHost, monkeypatch: pytest.MonkeyPatch) -> Iterator[tuple[Router, FakeServer, FakeServer]]:
    """This host's router, its API, and that of a gateway that is connected as soon as it is started."""
    path = fake_host.runtime / "api.sock"
    router = add_router(fake_host, f"--http-addr={path}", is_running=True)
    fake_host.docker.responses["GET /networks"] = []
    monkeypatch.setattr(Router, "sibling", lambda *_: None)
    monkeypatch.setattr(gateway, "await_api", lambda *_: None)
    monkeypatch.setattr(gateway, "gateway_obstacle", lambda *_: "")
    with listening(path) as router_api, listening(gateway_socket(fake_host.data)) as gateway_api:
        router_api.responses["GET /report"] = gateway_api.responses["GET /report"] = REPORT_TEXT
        yield router, router_api, gateway_api


@pytest.mark.parametrize("converges", [False, True])
def test_rings_of_router_and_gateway_get_time_to_converge(
    routers: tuple[Router, FakeServer, FakeServer], monkeypatch: pytest.MonkeyPatch, converges: bool
) -> None:
    router, router_api, gateway_api = routers
    other_ring = gateway_api.responses["GET /report"] = json.loads(REPORT_TEXT)
    other_ring["IPAM"]["Entries"][0]["Peer"] = REPORT.name
    if converges:
        monkeypatch.setattr(time, "sleep", lambda _: gateway_api.responses.update(router_api.responses))
        gateway.start(router, REPORT)
    else:
        monkeypatch.setattr(gateway, "RING_TIMEOUT_S", 0.2)
        with pytest.raises(Failure, match=r"range twice.*owner of 10\.32\.0\.0\. .*Repair Weave Net first"):
            gateway.start(router, REPORT)


@pytest.mark.parametrize("is_gateway", [False, True])
def test_other_ring_that_either_router_meets_after_the_start_is_refused(
    routers: tuple[Router, FakeServer, FakeServer], is_gateway: bool
) -> None:
    router, router_api, gateway_api = routers
    report = json.loads(REPORT_TEXT)
    error = "IP allocation was seeded by different peers"
    report["Router"]["Connections"] = [{"Address": "192.0.2.9:6783", "State": "failed", "Info": error}]
    (gateway_api if is_gateway else router_api).responses["GET /report"] = report
    with pytest.raises(Failure, match=r"range twice: its connection to 192\.0\.2\.9"):
        gateway.start(router, REPORT)
