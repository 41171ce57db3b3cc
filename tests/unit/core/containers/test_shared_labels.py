"""Tests that labels are shared whole or not at all, and that the reason is reported."""

from __future__ import annotations

from core.events import NameAdd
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
