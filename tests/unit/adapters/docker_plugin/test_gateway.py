"""Tests when the plugin creates Docker's gateway bridge, and which open ports it reports."""

import asyncio
from typing import Any

import pytest

from adapters.docker_plugin.gateway import Gateway
from adapters.shared.docker.client import DockerError
from adapters.shared.docker.gateway_bridge import FIXED, HOST_BINDING, ICC, MASQUERADE, MTU
from core.defaults import GATEWAY_NETWORK
from tests.unit.adapters.docker_plugin.watch_harness import FakeDaemon

LOCAL = {HOST_BINDING: "127.0.0.1"}
DOCKERS_OWN = {"Options": {**FIXED, MASQUERADE: "true"}}


class Daemon(FakeDaemon):
    """A daemon that adds its defaults to the networks that are created through its API."""

    def __init__(self, defaults: dict[str, str]) -> None:
        super().__init__()
        self.swarm_state = "inactive"
        self.all["shop"] = {}
        self.gateway = Gateway(self, print)
        self.gateway.defaults = defaults

    async def info(self) -> Any:
        return {"Swarm": {"LocalNodeState": self.swarm_state}}

    async def create_network_from(self, request: Any) -> None:
        if self.problem:
            raise DockerError(500, self.problem)
        self.all[request["Name"]] = {**request, "Options": {**self.gateway.defaults, **request["Options"]}}

    def join(self) -> Any:
        """Return the bridge as a container finds it that joins a network."""
        asyncio.run(self.gateway.prepare("shop"))
        return self.all.get(GATEWAY_NETWORK)


def test_missing_bridge_gets_the_defaults_but_keeps_projects_isolated() -> None:
    options = Daemon({**LOCAL, MASQUERADE: "false", ICC: "true"}).join()["Options"]
    assert options == {**LOCAL, MASQUERADE: "false", **FIXED}


def test_bridge_is_left_to_docker_without_defaults_in_a_swarm_and_for_an_internal_network() -> None:
    plain, in_swarm, internal = Daemon({}), Daemon(LOCAL), Daemon(LOCAL)
    in_swarm.swarm_state = "active"
    internal.all["shop"] = {"Internal": True}
    assert [daemon.join() for daemon in (plain, in_swarm, internal)] == [None] * 3


def test_unused_bridge_is_replaced_and_keeps_the_operators_settings() -> None:
    daemon, ipam = Daemon({**LOCAL, MTU: "1400"}), {"Config": [{"Subnet": "192.168.77.0/24"}]}
    daemon.all[GATEWAY_NETWORK] = {"Options": {**FIXED, MTU: "1300"}, "IPAM": ipam}
    bridge = daemon.join()
    assert (bridge["Options"], bridge["IPAM"]) == ({**FIXED, **LOCAL, MTU: "1300"}, ipam)


def test_failure_does_not_stop_the_container() -> None:
    daemon = Daemon(LOCAL)
    daemon.problem = "all predefined address pools have been fully subnetted"
    assert daemon.join() is None


@pytest.mark.parametrize(
    ("bindings", "is_open"),
    [
        ({"80/tcp": [{"HostIp": ""}]}, True),
        ({}, True),
        ({"80/tcp": [{"HostIp": "127.0.0.1"}]}, False),
        ({"80/tcp": [{"HostIp": "0.0.0.0"}]}, False),
    ],
)
def test_bridge_in_use_stays_and_its_opened_ports_are_reported(bindings: dict, is_open: bool) -> None:
    daemon = Daemon(LOCAL)
    bridge = daemon.all[GATEWAY_NETWORK] = {**DOCKERS_OWN, "Containers": {"db": {}, "quiet": {}, "ingress-sbox": {}}}
    ports = {"Ports": {"80/tcp": [{"HostIp": "0.0.0.0", "HostPort": "8080"}]}}
    daemon.containers["db"] = {"Name": "/db", "HostConfig": {"PortBindings": bindings}, "NetworkSettings": ports}
    daemon.containers["quiet"] = {"Name": "/quiet"}
    assert daemon.join() is bridge
    problems = asyncio.run(daemon.gateway.problems())
    assert ["ports of db are open" in problem.result for problem in problems] == [True] * is_open
