"""Tests that the topology map labels containers with readable names, never with hashes."""

import pytest

from core.facts.causes import reason_of
from core.facts.keys import attachment_key, name_key, workload_key
from core.facts.types import AttachmentRecord, NameRecord, WorkloadRecord, put
from core.types import address_of
from core.views.topology_map.snapshot import Item
from tests.unit.core.views.topology_map.facts import ANN, BOB, Hosts

HASH = "6af0" * 16
ADDRESS = address_of("10.32.0.7")


def container_item(container: str, *names: str, workload: WorkloadRecord | None = None) -> Item:
    """Return a container on bob as it appears in ann's topology map."""
    hosts = Hosts()
    record = AttachmentRecord("02:00:00:00:00:07", ("10.32.0.7/24",), "", True, "attach", 7)
    hosts.publish(BOB, put(attachment_key(container, "ethwe"), record))
    for name in names:
        name_record = NameRecord(container, name, ADDRESS, -1, reason_of("attach"), 8)
        hosts.publish(BOB, put(name_key(name, container, ADDRESS), name_record))
    if workload is not None:
        hosts.publish(BOB, put(workload_key(container), workload))
    (item,) = hosts.snapshot()["containers"].values()
    return item


@pytest.mark.parametrize(
    ("host_names", "workload_name", "expected"),
    [
        (["shop-web-1.weave.local.", "web.weave.local."], "shop-web-1", "shop-web-1"),
        (["Front.weave.local."], "c1", "Front"),
        (["6af06af06af0.weave.local."], "c1", "c1"),
        ([], "c1", "c1"),
        (["api.shop.weave.local."], "", "api.shop"),
        ([], "", ""),
        ([], "6af06af06af0", ""),
    ],
)
def test_container_is_labelled_with_its_hostname_or_docker_name(
    host_names: list[str], workload_name: str, expected: str
) -> None:
    workload = WorkloadRecord("shop", workload_name, HASH, (), (), 9) if workload_name else None
    item = container_item(HASH, *host_names, workload=workload)
    assert item["name"] == expected
    assert item["namespace"] == ("shop" if workload_name else "")


def test_pod_is_labelled_with_its_name_namespace_and_ports() -> None:
    workload = WorkloadRecord("shop", "web-5d78c9869d-x2x9k", "uid-1", (), ("http=8080/tcp",), 9)
    item = container_item(HASH, "other.weave.local.", workload=workload)
    assert (item["name"], item["namespace"]) == ("web-5d78c9869d-x2x9k", "shop")
    assert item["ports"] == ("8080/tcp http",)


def test_container_attached_by_name_is_labelled_with_that_name() -> None:
    assert container_item("lab-web")["name"] == "lab-web"
    assert container_item("wnlab-try-bob.web")["name"] == "web"


def test_workload_name_with_invalid_characters_is_not_shown() -> None:
    assert container_item(HASH, workload=WorkloadRecord("a b", "x\n<b>", "uid-1", (), (), 9))["name"] == ""


def test_workload_record_from_another_host_does_not_name_a_container() -> None:
    hosts = Hosts()
    hosts.attach(BOB, HASH, "10.32.0.7")
    hosts.publish(ANN, put(workload_key(HASH), WorkloadRecord("shop", "stolen", "uid-1", (), (), 9)))
    (item,) = hosts.snapshot()["containers"].values()
    assert item["name"] == ""
