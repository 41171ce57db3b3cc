"""Tests a host's address in a named network against its routes, its kernel and earlier versions."""

from dataclasses import replace

import msgpack
import pytest

from core.attach.exposure import HOST_NETNS, exposed_addresses
from core.events import AttachRequested, ExposeOnNetwork, ServiceSet
from core.facts.types import ServiceRecord, parse, put
from core.kernel.nat_objects import BridgeAddress, Listener, NatRules, Services
from core.kernel.objects import Verb
from core.kernel.plan import EXPOSED, plan
from tests.unit.core.playbook import ME
from tests.unit.core.services.service_host import Host

SHOP, SUBNET, ROUTE = "shop_default", "10.61.220.0/22", "10.61.0.0/16"
NAS = ServiceSet("nas", "import", "", ("all",), ("192.0.2.7:80",), network=SHOP)


def addresses(host: Host) -> list[str]:
    return [item.cidr for item in host.kernel.exposed()]


def serving_host() -> Host:
    host = Host()
    host.healthy["192.0.2.7:80"] = ("192.0.2.7",)
    return host


@pytest.mark.parametrize("command", [NAS, ExposeOnNetwork(SHOP)])
def test_subnet_that_overlaps_a_route_is_refused(command: ServiceSet | ExposeOnNetwork) -> None:
    host = Host()
    host.routes[SUBNET] = ROUTE
    refusal = host.run_command(command)
    assert refusal.startswith(f"no: the subnet {SUBNET} of the network {SHOP} overlaps this host's route to {ROUTE}")
    assert (addresses(host), host.services(), host.check_request.subnets) == ([], (), ())


def test_host_stays_out_of_a_network_while_a_later_route_overlaps_it() -> None:
    host = serving_host()
    host.run_command(NAS)
    host.routes[SUBNET] = ROUTE
    host.run_checks()
    assert (addresses(host), host.listeners()) == ([], ())
    assert f"overlaps this host's route to {ROUTE}" in host.services()[0].problem
    host.routes.clear()
    host.book.advance(10_000)
    host.run_checks()
    host.settle()
    assert (len(host.listeners()), host.services()[0].problem) == (1, "")


@pytest.mark.parametrize("network", ["a\nb", "n" * 256])
def test_invalid_name_is_refused(network: str) -> None:
    for command in (ExposeOnNetwork(network), replace(NAS, network=network)):
        assert "is not a valid network name" in Host().run_command(command)


def test_address_that_is_adopted_without_its_record_is_removed() -> None:
    before = serving_host()
    before.run_command(NAS)
    assert addresses(before)
    after = Host(kernel=before.kernel)
    after.run_command(replace(NAS, network=""))
    assert not any(text.endswith("/22") for text in addresses(after))


@pytest.mark.parametrize("address", ["10.61.220.1/22", "10.2.1.1/24"])
def test_import_for_weave_is_served_in_the_default_subnet(address: str) -> None:
    host = serving_host()
    host.send_request(lambda request: AttachRequested(request, *EXPOSED, HOST_NETNS, (address,), False))
    host.run_command(replace(NAS, network=""))
    host.settle()
    assert [listener.address for listener in host.listeners()] == ["10.32.0.1"]


def test_port_closes_before_the_address_is_removed_and_the_guard_after_it() -> None:
    rules = NatRules("weave", (), (), closed=(SUBNET,), guarded=(SUBNET,))
    other, export = Listener("tcp", "", 80, (("10.32.0.7", 80),)), Listener("tcp", "", 81, (("10.61.220.17", 80),))
    observed = (rules, BridgeAddress("weave", "10.61.220.16/22"), Services((other, export)))
    ops = plan((Services((other,)),), observed, may_remove=True)
    assert [(op.verb, type(op.object)) for op in ops] == [
        (Verb.CHANGE, Services),
        (Verb.REMOVE, BridgeAddress),
        (Verb.REMOVE, NatRules),
    ]


def test_the_kind_is_also_read_where_earlier_releases_have_stored_it() -> None:
    record = ServiceRecord("web", 2, "export", "tcp", 80, (), ("web:80",), (), "tcp", 7, SHOP, ("web:80 shop",))
    change = put("svc/web", record)
    old = msgpack.unpackb(change.body) | {"kind": "", "network_kind": "export"}
    assert parse(change.kind, change.body) == parse(change.kind, msgpack.packb(old)) == record


def test_route_to_an_import_that_is_not_healthy_yet_is_not_left_to_a_later_project() -> None:
    host = Host()
    host.run_command(NAS)
    host.run_command(ServiceSet("gate", "export", "8443", (), ("nas:80",), network=SHOP))
    assert host.book.replica.facts.get(ME, "svc/gate", ServiceRecord).projects == ("nas:80 ",)


def test_an_address_for_a_service_does_not_count_as_exposed() -> None:
    host = serving_host()
    host.run_command(NAS)
    [own] = addresses(host)
    assert exposed_addresses(host.book.replica.facts, ME) == ()
    host.run_command(ExposeOnNetwork(SHOP))
    assert [str(cidr) for cidr in exposed_addresses(host.book.replica.facts, ME)] == [own]
