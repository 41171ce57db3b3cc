"""Tests the list of containers that is pushed to the discovery socket."""

from __future__ import annotations

from core.events import ContainerGone
from core.facts.types import LabelsRecord
from tests.unit.core.containers.docker_host import ListingHost
from tests.unit.core.playbook import ME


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
