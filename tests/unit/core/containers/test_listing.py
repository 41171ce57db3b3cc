"""Tests the list of containers that is pushed to the discovery socket."""

import pytest

from core.events import ContainerGone
from core.facts.types import LabelsRecord
from tests.unit.core.containers.docker_host import ListingHost
from tests.unit.core.playbook import ME

LABELS = (("traefik.enable", "true"),)


def test_labels_are_listed_with_the_compose_service_while_the_container_is_attached() -> None:
    host = ListingHost()
    host.describe("a", labels=(("traefik.rule", "a=`b`\n"),), project="shop", service="web")
    assert not host.listed
    host.attach("a")
    compose = {"com.docker.compose.project": "shop", "com.docker.compose.service": "web"}
    assert host.listed == {"a020000000005": {"traefik.rule": "a=`b`\n", **compose}}
    assert "\nlisted for reverse proxies\n" in host.why("a")
    host.happens(ContainerGone("a"))
    assert not host.listed
    assert not host.replica.facts.of(ME, LabelsRecord)


def test_addresses_are_listed_under_their_networks_only_if_there_are_several() -> None:
    host = ListingHost()
    back = host.plug("endpoint-1", "10.40.1.2/24", "back")
    host.describe("a", labels=LABELS, endpoints=(back,))
    assert host.addresses["name-a"] == (("weave", "10.40.1.2/24"),)
    host.describe("a", labels=LABELS, endpoints=(back, host.plug("endpoint-2", "10.40.2.2/24", "front")))
    assert host.addresses["name-a"] == (("back", "10.40.1.2/24"), ("front", "10.40.2.2/24"))


@pytest.mark.parametrize("is_restarted", [False, True])
def test_sidecar_is_listed_at_the_address_of_its_owner_while_that_is_attached(is_restarted: bool) -> None:
    host = ListingHost()
    host.describe("s", labels=LABELS, network_owner="vpn")
    assert not host.listed
    host.describe("vpn", endpoints=(host.plug("endpoint-1", "10.32.0.7/24"),))
    host = ListingHost(host) if is_restarted else host
    assert (host.listed["s020000000005"], host.addresses["name-s"]) == (dict(LABELS), (("weave", "10.32.0.7/24"),))
    assert host.why("name-s").startswith("container s is on me\nit shares the network of another container")
    host.happens(ContainerGone("endpoint-1"))
    assert not host.listed
    assert not host.replica.facts.of(ME, LabelsRecord)
