"""Tests that a host keeps working after a reset that was aborted in its last step."""

from typing import Any

import pytest

from core.effects import CheckEndpoints, Effect
from core.events import CommandReceived, Leave, NameLookup, ProjectsDeclared, RequestCancelled, ServiceSet
from core.facts.types import HomeRecord, LocalContainerRecord, ProjectRecord
from core.types import RequestId
from tests.unit.core.containers.docker_host import DockerHost
from tests.unit.core.playbook import ME
from tests.unit.core.views.projects.placed_shop import declaration

RESET = RequestId(99)


class Host(DockerHost):
    checks: tuple[object, ...] = ()

    def run_effect(self, effect: Effect) -> None:
        if isinstance(effect, CheckEndpoints):
            self.checks = effect.checks
        super().run_effect(effect)

    def published(self) -> list[object]:
        return [fact for kind in (LocalContainerRecord, ProjectRecord) for fact in self.replica.facts.of(ME, kind)]


@pytest.mark.parametrize("settings", [{}, {"universe": None}], ids=["with a ring", "without a ring"])
def test_a_cancelled_reset_leaves_a_working_host(settings: dict[str, Any]) -> None:
    host = Host(**settings)
    host.attach("old", addresses=("10.2.0.1/24",))
    host.describe("bridged", project="shop", service="db", bridges=("bridge",))
    host.happens(ProjectsDeclared((declaration("home"),)))
    host.command(ServiceSet("shop", "export", "8080", (), ("10.2.0.2:80",)))
    before = host.published()
    assert len(before) == 2
    removals = host.book.happens(CommandReceived(RESET, Leave()))
    assert host.published() == []

    host.happens(RequestCancelled(RESET))
    host.process(removals)
    assert host.published() == before
    assert host.replica.facts.of(ME, HomeRecord)
    host.describe("new", endpoints=(host.plug("endpoint", "10.2.0.2/24"),))
    assert host.command(NameLookup("name-new")) == "10.2.0.2"
    assert host.checks, "the service follows its new endpoint"


def test_a_reset_that_times_out_reports_what_it_has_removed() -> None:
    host = Host()
    host.attach("old")
    host.book.happens(CommandReceived(RESET, Leave()))
    host.process(host.book.fire_timer("ipam/leave"))
    assert "The reset is incomplete" in host.answers[-1]
