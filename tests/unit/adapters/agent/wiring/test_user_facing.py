"""Tests the rules that hold for the routes of all components together."""

from pathlib import Path

import pytest

from adapters.agent.part import Audience, Route
from tests.support.http_api import SPEC
from tests.unit.adapters.agent.http.served import FakeBackend, Get, with_server


@pytest.fixture
def routes(tmp_path: Path) -> list[Route]:
    routes = list[Route]()

    async def scenario(backend: FakeBackend, _get: Get) -> None:
        routes.extend(route for part in backend.parts for route in part.routes())

    with_server(tmp_path, (f"--data-dir={tmp_path}", f"--docker-api=unix://{tmp_path}/docker.sock"), scenario)
    return routes


def test_every_route_that_changes_something_requires_root(routes: list[Route]) -> None:
    assert {route.audience for route in routes if route.method != "GET"} == {Audience.ROOT}


def test_no_route_is_served_by_two_components(routes: list[Route]) -> None:
    names = [(*route[:2], route.audience is Audience.PUBLIC) for route in routes]
    assert [name for name in names if names.count(name) > 1] == []


def test_every_unprivileged_route_is_in_the_openapi_file_or_known_to_be_internal(routes: list[Route]) -> None:
    internal = {
        "/alarms", "/carried-pairs", "/dns-address-attached", "/dns-ready", "/hosts/public", "/ipam/idle",
        "/lookup/{name}", "/notices", "/peers", "/policies", "/policies/drops", "/policies/drops/names",
        "/policies/notes", "/policies/why", "/projects/data", "/projects/local", "/ps", "/services",
        "/services/{name}", "/status-blocks", "/troubles", "/version", "/waiting", "/why/public", "/workloads",
    }  # fmt: skip
    served = {route.path for route in routes if route.audience not in (Audience.ROOT, Audience.BROWSERS)}
    assert served - internal == set(SPEC["paths"])
