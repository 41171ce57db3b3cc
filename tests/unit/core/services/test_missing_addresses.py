"""Tests the note about serving hosts without an address in an endpoint's subnet."""

import pytest

from core.attach.exposure import HOST_NETNS
from core.events import AttachRequested
from core.facts.keys import endpoint_key, service_key
from core.facts.types import EndpointRecord, ServiceRecord, put
from core.kernel.plan import EXPOSED
from core.services.missing_addresses import NOTES_MAX
from core.types import address_of
from tests.unit.core.services.service_host import Host, export
from tests.unit.core.views.topology_map.facts import ANN, BOB, CAT, Hosts


def exporting_host(*endpoints: str) -> Host:
    host = Host()
    for index, cidr in enumerate(endpoints):
        address = host.attach(f"web{index}", cidr, name="web")
        host.healthy[f"{address}:80"] = (address,)
    host.run_command(export("site", "80", "web"))
    return host


@pytest.mark.parametrize(
    ("own", "is_noted"),
    [("10.2.1.254/16", False), ("10.2.1.254/24", False), ("10.3.0.1/8", True), ("10.9.0.1/16", True)],
)
def test_host_is_named_unless_one_of_its_addresses_lies_in_the_subnet(own: str, is_noted: bool) -> None:
    host = exporting_host("10.2.1.5/16", "10.2.1.6/16")
    host.send_request(lambda request: AttachRequested(request, *EXPOSED, HOST_NETNS, (own,), False))
    [service] = host.services()
    assert [note.partition(",")[0] for note in service.caveats] == ["me has no address in 10.2.0.0/16"] * is_noted
    assert (service.answering, "no serving host has an address" in service.problem) == (2 * (not is_noted), is_noted)
    assert len(host.listeners()[0].targets) == 2, "a route of the administrator may still lead there"


def test_one_endpoint_without_an_address_is_a_problem_beside_healthy_ones() -> None:
    [service] = exporting_host("10.32.0.7/24", "10.2.1.5/16").services()
    problem = "no serving host has an address in 10.2.0.0/16"
    assert [endpoint.problem for endpoint in service.endpoints] == [problem, ""]
    assert service.problem == f"10.2.1.5 gets a share of the connections, but {problem}"


def test_endpoint_stays_healthy_while_one_serving_host_has_an_address() -> None:
    target, address = "10.2.1.5:80", address_of("10.2.1.5")
    hosts = Hosts()
    hosts.publish(
        ANN, put(service_key("site"), ServiceRecord("site", 1, "export", "tcp", 80, (), (target,), (), "tcp", 7))
    )
    hosts.publish(
        BOB, put(endpoint_key("site", target, address, 80), EndpointRecord("site", target, address, 24, 80, 8))
    )
    hosts.expose(BOB, "10.2.1.1/24")
    [service] = hosts.past().services()
    assert (service.problem, service.answering, len(service.caveats)) == ("", 1, 1)


def test_number_of_notes_is_limited() -> None:
    host = exporting_host(*(f"10.2.{index}.5/24" for index in range(NOTES_MAX + 1)))
    assert len(host.services()[0].caveats) == NOTES_MAX


@pytest.mark.parametrize(("network", "is_noted"), [("", True), ("shop_default", False)])
def test_export_of_a_named_network_gets_no_advice_to_expose_a_subnet(network: str, is_noted: bool) -> None:
    target, address = "10.61.220.17:80", address_of("10.61.220.17")
    record = ServiceRecord("site", 1, "export", "tcp", 80, (ANN,), (target,), (), "tcp", 7, network)
    endpoint = EndpointRecord("site", target, address, prefix=22, port=80, at_ms=8, network=network)
    hosts = Hosts()
    hosts.publish(ANN, put(service_key("site"), record))
    hosts.publish(BOB, put(endpoint_key("site", target, address, 80), endpoint))
    [service] = hosts.past().services()
    assert any("weave expose CIDR" in note for note in service.caveats) == is_noted


@pytest.mark.parametrize(("state", "has_problem"), [("ready", True), ("starting", False)])
def test_endpoint_that_gets_no_connections_needs_no_address(state: str, has_problem: bool) -> None:
    hosts = Hosts()
    hosts.serve(1, "db:80")
    hosts.expose(BOB, "10.32.0.1/24")
    hosts.run(CAT, "shop-db-2", "10.32.1.5", state=state)
    address = address_of("10.32.1.5")
    hosts.publish(
        CAT, put(endpoint_key("web", "db:80", address, 80), EndpointRecord("web", "db:80", address, 24, 80, 8))
    )
    [service] = hosts.past().services()
    assert (service.answering, bool(service.problem)) == (1, has_problem)
