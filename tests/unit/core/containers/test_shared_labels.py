"""Tests that labels are shared whole or not at all, and that the reason is reported."""

import pytest

from core.containers.shared_labels import NO_ROOM, SHARED
from core.events import ContainerGone, NameAdd
from core.facts.types import LabelsRecord
from core.views.container_findings import unshared_labels
from tests.unit.core.containers.docker_host import DockerHost
from tests.unit.core.playbook import ME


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


@pytest.mark.parametrize("is_restarted_without_docker", [False, True])
def test_container_says_whether_its_labels_are_published(is_restarted_without_docker: bool) -> None:
    host, texts = DockerHost(), tuple(f"{number:250}" for number in range(32))
    host.describe("a", labels=(("a", "b" * 16_000),))
    host.attach("a")
    if is_restarted_without_docker:
        host = DockerHost(host)
    for number in range(200):
        assert host.record("a").sharing == SHARED
        assert not host.command(NameAdd("x", f"n{number}", (), texts=texts))
        if not host.replica.facts.of(ME, LabelsRecord):
            break
    assert host.record("a").sharing == NO_ROOM
    host.happens(ContainerGone("x"))
    assert host.record("a").sharing == SHARED
    assert host.replica.facts.of(ME, LabelsRecord)
