"""Tests the text that describes the changes between two topology maps."""

import itertools

import pytest

from core.facts.causes import reason_of
from core.facts.keys import attachment_key, link_key, name_key, service_key
from core.facts.types import AttachmentRecord, LinkRecord, NameRecord, ServiceRecord, gone, put
from core.types import address_of
from core.views.topology_map import event_log as told
from core.views.topology_map.event_log import describe_changes
from core.views.topology_map.snapshot import Picture
from tests.unit.core.views.topology_map.facts import ANN, BOB, CAT, Hosts
from tests.unit.core.views.topology_map.mapped_shop import MappedShop


def texts(*pictures: Picture) -> list[str]:
    return [line.text for before, after in itertools.pairwise(pictures) for line in describe_changes(before, after)]


@pytest.fixture
def hosts() -> Hosts:
    return Hosts()


def test_identical_maps_produce_no_change_lines(hosts: Hosts) -> None:
    assert describe_changes(hosts.snapshot(), hosts.snapshot()) == ()


def test_container_attach_and_detach_are_reported_without_their_dns_records(hosts: Hosts) -> None:
    before = hosts.snapshot()
    hosts.attach(BOB, "web", "10.32.0.200")
    after = hosts.snapshot()
    assert [line.text for line in describe_changes(before, after)] == [
        "web on bob is attached with 10.32.0.200/24",
    ]
    hosts.publish(BOB, gone(attachment_key("web", "ethwe"), AttachmentRecord))
    hosts.publish(BOB, gone(name_key("web.weave.local.", "web", address_of("10.32.0.200")), NameRecord))
    (line,) = describe_changes(after, hosts.snapshot())
    assert (line.section, line.key, line.text) == ("containers", f"{BOB}\tweb\tethwe", "web on bob is detached")


def test_manual_dns_records_are_reported(hosts: Hosts) -> None:
    before = hosts.snapshot()
    record = NameRecord("weave:extern", "nas.weave.local.", address_of("192.0.2.7"), -1, reason_of("dns-add"), 8)
    hosts.publish(BOB, put(name_key(record.container, record.name, address_of("192.0.2.7")), record))
    assert texts(before, hosts.snapshot(), before) == [
        "nas.weave.local. resolves to 192.0.2.7",
        "nas.weave.local. no longer resolves to 192.0.2.7",
    ]


def test_endpoint_is_reported_once_its_container_is_known(hosts: Hosts) -> None:
    before, endpoint = hosts.snapshot(), f"endpoint-{address_of('10.32.0.7'):064x}"
    record = AttachmentRecord("02:00:00:00:00:07", ("10.32.0.7/24",), "", True, "attach", 7)
    hosts.publish(BOB, put(attachment_key(endpoint, "ethwe"), record))
    unnamed = hosts.snapshot()
    hosts.run(BOB, "shop-db-1", "10.32.0.7")
    hosts.serve(1, f"{endpoint}:80", f"{'3f' * 32}:80")
    assert texts(before, unnamed, hosts.snapshot()) == [
        "shop-db-1 on bob is attached with 10.32.0.7/24",
        "service web: port 80/tcp forwards to shop-db-1:80, 3f3f3f3f3f3f:80",
    ]


def test_crash_and_recovery_name_the_project_and_the_container() -> None:
    shop = MappedShop()
    healthy = shop.picture()
    shop.crash_db()
    assert [text for text in texts(healthy, shop.picture(), healthy) if text.startswith("shop")] == [
        "shop is down",
        "shop-db-1 on home has exited with status 3",
        "shop is no longer down",
        f"shop-db-1 on home is attached with {shop.db.addresses['shop_default']}/24",
    ]


def test_project_whose_only_host_is_removed_has_not_recovered() -> None:
    shop = MappedShop()
    shop.remove(shop.web)
    shop.declare(words="home=db vps=")
    shop.disconnect()
    down = shop.picture()
    shop.remove_home()
    assert [text for text in texts(down, shop.picture()) if text.startswith("shop ")] == [
        "shop has no containers any more"
    ]


def test_project_that_is_stopped_while_it_is_down_has_not_recovered() -> None:
    shop = MappedShop()
    shop.stop(shop.db)
    down = shop.picture()
    shop.stop(shop.web)
    assert [text for text in texts(down, shop.picture()) if text.startswith("shop ")] == ["shop is stopped"]


def test_unnamed_container_is_not_reported_by_its_hash(hosts: Hosts) -> None:
    before = hosts.snapshot()
    record = AttachmentRecord("02:00:00:00:00:07", ("10.32.0.7/24",), "", True, "attach", 7)
    hosts.publish(ANN, put(attachment_key("6af0" * 16, "ethwe"), record))
    assert [line.text for line in describe_changes(before, hosts.snapshot())] == [
        "a container on ann is attached with 10.32.0.7/24"
    ]


def test_expose_and_hide_are_reported_as_host_changes(hosts: Hosts) -> None:
    before = hosts.snapshot()
    record = AttachmentRecord("02:00:00:00:00:07", ("10.32.0.7/24",), "", True, "expose", 7)
    hosts.publish(ANN, put(attachment_key("weave:expose", "weave"), record))
    after = hosts.snapshot()
    assert [line.text for line in describe_changes(before, after)] == ["ann is exposed with 10.32.0.7/24"]
    assert [line.text for line in describe_changes(after, before)] == ["ann is no longer exposed"]


def test_service_creation_retargeting_and_removal_are_reported(hosts: Hosts) -> None:
    snapshots = [hosts.snapshot()]
    for revision, target in ((1, "db:80"), (2, "app:80")):
        hosts.serve(revision, target)
        snapshots.append(hosts.snapshot())
    hosts.publish(BOB, gone(service_key("web"), ServiceRecord))
    snapshots.append(hosts.snapshot())
    assert texts(*snapshots) == [
        "service web: port 80/tcp forwards to db:80",
        "service web: port 80/tcp forwards to app:80",
        "service web: no healthy endpoint for app:80: attach a container with that name or address on any host, and "
        "start its server",
        "service web was removed",
    ]


def test_link_failure_reports_the_link_and_the_unreachable_host(hosts: Hosts) -> None:
    before = hosts.snapshot()
    for local, remote in ((BOB, CAT), (CAT, BOB)):
        hosts.publish(local, gone(link_key(remote), LinkRecord))
    partitioned = hosts.snapshot()
    assert [line.text for line in describe_changes(before, partitioned)] == [
        "cat is unreachable",
        "bob – cat: disconnected",
    ]
    hosts.link(ANN, CAT, "sleeve")
    assert [line.text for line in describe_changes(partitioned, hosts.snapshot())] == [
        "cat is reachable again",
        "ann – cat: using sleeve",
    ]


def test_transport_change_of_a_link_is_reported(hosts: Hosts) -> None:
    before = hosts.snapshot()
    hosts.link(ANN, BOB, "sleeve")
    assert [line.text for line in describe_changes(before, hosts.snapshot())] == ["ann – bob: using sleeve"]


def test_long_list_of_changes_is_truncated(hosts: Hosts, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(told, "LINES_MAX", 3)
    lines = describe_changes({}, hosts.snapshot())
    assert len(lines) == 4
    assert lines[-1].text == "and more at the same time"
