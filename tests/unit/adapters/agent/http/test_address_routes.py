"""Tests the route from which the Docker proxy reads the addresses of this host's containers."""

import asyncio
import json

from adapters.agent.http.address_routes import AddressRoutes
from core.events import ContainerGone
from tests.unit.adapters.agent.http.route_requests import call
from tests.unit.adapters.agent.http.sample_hosts import attach, host_with_web


def test_addresses_of_all_interfaces_are_listed_by_container() -> None:
    host = host_with_web()
    attach(host, "web", "eth1", "10.32.0.8/24")
    attach(host, "db", "ethwe", "10.32.0.9/24")
    _, text = asyncio.run(call(AddressRoutes(host.book.replica), "GET /container-addresses"))
    addresses = {container: sorted(cidrs) for container, cidrs in json.loads(text).items()}
    assert addresses == {"web": ["10.32.0.7/24", "10.32.0.8/24"], "db": ["10.32.0.9/24"]}


def test_container_that_has_exited_is_not_listed() -> None:
    host = host_with_web()
    host.process(host.book.happens(ContainerGone("web")))
    host.settle()
    assert asyncio.run(call(AddressRoutes(host.book.replica), "GET /container-addresses")) == (200, "{}")
