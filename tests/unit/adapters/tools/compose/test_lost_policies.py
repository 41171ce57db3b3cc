"""Tests that `--undo` opens no port unasked."""

from pathlib import Path

import pytest

from adapters.tools.compose import agent
from adapters.tools.compose.plan import Request, plan_undo
from tests.unit.adapters.tools.compose.journals import write_journal
from tests.unit.adapters.tools.compose.situations import CONVERTED, after, container, shop, situation


@pytest.mark.parametrize(
    ("policies", "namespace", "named"),
    [
        ({"shop/db": 1, "blog/db": 1}, "", "shop/db"),
        ({"shop/db": 0}, "", "shop/db"),
        ({"shop/db": 0, "prod/db": 1}, "prod", "prod/db"),
        ({"everywhere": 1, "elsewhere": 0}, "", "everywhere"),
        ({"blog/db": 1}, "", ""),
    ],
)
def test_undo_needs_force_if_a_policy_would_stop_applying(policies: dict, namespace: str, named: str) -> None:
    containers = [
        it._replace(labels={**it.labels, "weave.namespace": namespace}) for it in map(container, ("db", "web"))
    ]
    placed = situation(**CONVERTED, **after("a"), containers=containers)
    risks = plan_undo(shop(), placed, Request(), policies).risks
    assert [risk.text.rpartition(": ")[2] for risk in risks] == [named] * bool(named)


@pytest.mark.parametrize(
    ("stored", "ports", "is_refused"),
    [
        (["shop/db"], [], True),
        (["/everywhere"], [], True),
        (["blog/db"], [{"published": "5432", "target": 5432}], False),
        (None, [{"published": "5432", "target": 5432}], True),
        (None, [], False),
    ],
)
def test_undo_without_an_agent_reads_the_journal_or_else_assumes_a_policy(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, stored: list[str] | None, ports: list[dict], is_refused: bool
) -> None:
    for name in ("WEAVE_DATA_DIR", "WEAVE_RUNTIME_DIR"):
        monkeypatch.setenv(name, str(tmp_path))
    if stored is not None:
        write_journal(tmp_path, *stored)
    placed = situation(**CONVERTED, **after("a"), containers=[container("db")])
    assert bool(plan_undo(shop(db={"ports": ports}), placed, Request(), agent.policies()).risks) is is_refused


@pytest.mark.parametrize("policies", [{"shop/db": 0}, None])
def test_services_that_undo_starts_count_too(policies: dict | None) -> None:
    project = shop(db={"ports": [{"published": "5432", "target": 5432}]})
    assert plan_undo(project, situation(**after("a")), Request(), policies).risks


def test_a_host_without_services_of_the_project_loses_no_protection() -> None:
    placed = situation(**CONVERTED, **after("a= b"))
    risks = plan_undo(shop(), placed, Request(), {"shop/db": 0, "everywhere": 3}).risks
    assert not [risk for risk in risks if "policies" in risk.text]
