"""Tests that labels are shared whole or not at all, and that the reason is reported."""

from __future__ import annotations

import pytest

from core.effects import Effect, ListContainers
from core.events import ContainerGone, ListingRequested, NameAdd
from core.facts.types import LabelsRecord
from core.views.container_findings import unshared_labels
from tests.unit.core.containers.docker_host import DockerHost
from tests.unit.core.playbook import ME


class ListingHost(DockerHost):
    def __init__(self) -> None:
        self.listed: dict[str, dict[str, str]] = {}
        super().__init__()
        self.happens(ListingRequested())

    def run_effect(self, effect: Effect) -> None:
        if isinstance(effect, ListContainers):
            self.listed = {ident: labels for ident, labels in self.listed.items() if ident not in effect.removed}
            self.listed |= {item.id: dict(item.labels) for item in effect.updated}
        super().run_effect(effect)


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


@pytest.mark.parametrize(
    ("labels", "why", "is_finding"),
    [
        (None, "its host shares no labels", False),
        ((), "none of its labels begins with a prefix", False),
        ((("a", "b"), ("c", "d" * 20_000)), "its shared labels exceed 16 KiB", True),
    ],
)
def test_why_explains_a_container_that_is_not_listed(labels: object, why: str, is_finding: bool) -> None:
    host = ListingHost()
    host.describe("a", labels=labels, project="shop")
    host.attach("a")
    assert list(host.listed.values()) == [{}]
    assert f"not listed for reverse proxies: {why}" in host.why("a")
    assert [why in finding.result for finding in unshared_labels(host.replica.facts)] == [True] * is_finding


def test_labels_give_up_their_room_to_names() -> None:
    def fill(labels: object) -> tuple[int, int, int]:
        host, texts = DockerHost(), tuple(f"{number:250}" for number in range(32))
        for number in range(50):
            host.describe(f"c{number}", labels=labels)
            host.attach(f"c{number}")
        left_out = len(list(unshared_labels(host.replica.facts)))
        names = next(count for count in range(200) if host.command(NameAdd("x", f"n{count}", (), texts=texts)))
        return left_out, names, len(host.replica.facts.of(ME, LabelsRecord))

    left_out, names, shared = fill((("a", "b" * 16_000),))
    assert 0 < left_out < 10
    assert (names, shared) == (fill(())[1], 0)
