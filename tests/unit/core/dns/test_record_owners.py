"""Tests which Compose projects reserve or depend on a DNS name."""

from dataclasses import replace

from core.context import Context
from core.dns.record_owners import RecordOwners
from core.dns.records import network_key
from core.facts.keys import container_key, inventory_key
from core.facts.removed_peers import retire
from core.facts.types import ContainerRecord, InventoryRecord, gone, put
from tests.unit.core.contexts import context_of, introduce, link_to, publish
from tests.unit.core.golden.record import CONTAINER
from tests.unit.core.playbook import LOW, ME

WEB = "web.weave.local."


def reserving(*names: str) -> tuple[Context, RecordOwners]:
    """Return a host that knows of one container of the project `shop`, on an unreachable peer."""
    context = context_of()
    owners = RecordOwners(context)
    introduce(context, LOW)
    container = replace(CONTAINER, project="shop", reserved=names)
    publish(context, LOW, put(inventory_key(), InventoryRecord("1")), put(container_key("c7"), container))
    return context, owners


def test_invalid_names_are_not_reserved_and_those_outside_the_domain_only_on_a_network() -> None:
    _, owners = reserving("Web.weave.local.", "example.com.", "-.weave.local.")
    assert owners.refresh() == [WEB, network_key("example.com.")]
    assert owners.projects_reserving(WEB) == ("shop",)


def test_reservation_ends_when_its_host_is_removed_and_resumes_when_it_returns() -> None:
    context, owners = reserving(WEB)
    owners.refresh()
    context.write(retire(context, LOW, ()))
    assert owners.refresh() == [WEB]
    assert owners.projects_reserving(WEB) == ()
    publish(context, LOW, link_to(ME))
    assert owners.refresh() == [WEB]
    assert owners.projects_reserving(WEB) == ("shop",)


def test_name_is_refreshed_when_a_project_starts_or_stops_depending_on_it() -> None:
    context, owners = reserving()
    owners.refresh()
    publish(context, LOW, put(container_key("c8"), replace(CONTAINER, project="blog", reserved=(), needs=(WEB,))))
    assert (owners.refresh(), owners.projects_needing(WEB)) == ([WEB], ("blog",))
    publish(context, LOW, gone(container_key("c8"), ContainerRecord))
    assert (owners.refresh(), owners.projects_needing(WEB)) == ([WEB], ())
