"""Tests what the agent reports to the Docker plugin about endpoints, and about services on other hosts."""

import asyncio
import json
from dataclasses import replace
from types import SimpleNamespace

from adapters.agent.runtimes.docker.plugin_queries import PluginQueries
from adapters.agent.status_reader import StatusReader
from core.containers.description import STOPPED
from core.events import ContainerMissing
from core.types import Instant
from tests.unit.adapters.agent.http.route_requests import call
from tests.unit.adapters.agent.http.served import FakeBackend
from tests.unit.core.containers.docker_host import DockerHost
from tests.unit.core.playbook import HIGH


def keys(replica: object, route: str) -> list[str] | int:
    queries = PluginQueries(replica, StatusReader(replica, FakeBackend(), None, ()))
    status, text = asyncio.run(call(queries, f"GET /docker/{route}"))
    return list(json.loads(text)) if status == 200 else status


def test_endpoint_counts_as_joined_once_it_has_had_a_container() -> None:
    host = DockerHost()
    host.plug("endpoint-new", "10.32.0.8/24")
    host.describe("a", endpoints=(host.plug("endpoint-old", "10.32.0.7/24"),), namespace="default")
    host.happens(ContainerMissing("a"))
    assert keys(host.replica, "joined") == ["old"]


def test_only_running_services_of_other_hosts_whose_data_must_be_unique_are_listed() -> None:
    host = DockerHost()
    for service, has_volume, is_replicated in (("db", True, False), ("web", False, False), ("galera", True, True)):
        host.attach(service)
        host.describe(service, project="shop", service=service, has_volume=has_volume, is_replicated=is_replicated)
    host.describe("old", STOPPED, is_member=True, project="shop", service="old", has_volume=True)
    assert keys(host.replica, "data-elsewhere") == []
    mesh = SimpleNamespace(in_sync=False)
    snapshot = host.replica.snapshot(Instant(0, 0))
    snapshot.context.config = replace(snapshot.context.config, peer=HIGH)
    other = SimpleNamespace(mesh=mesh, snapshot=lambda _: snapshot)
    assert keys(other, "data-elsewhere") == 503
    mesh.in_sync = True
    assert keys(other, "data-elsewhere") == ["shop/db"]
