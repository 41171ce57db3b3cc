"""Tests what the source of a move reports if the target is too old to compare settings."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from adapters.tools.compose.transfer import source

WARNING = (
    "b has an older weavenet, so the command, entrypoint, environment and read-only mounts of db were not compared, "
    "nor were the variables of your shell (TAG): check that both hosts have the same"
)


@pytest.mark.parametrize(("is_released", "expected"), [(False, [WARNING]), (True, [])])
def test_older_target_is_a_warning_unless_an_earlier_run_has_released_the_services(
    monkeypatch: pytest.MonkeyPatch, is_released: bool, expected: list[str]
) -> None:
    warnings: list[str] = []
    monkeypatch.setattr(source, "warn", warnings.append)
    monkeypatch.setattr(source, "shell_variables", lambda _: {"TAG": ""})
    session = SimpleNamespace(channel=SimpleNamespace(compares=False, other="b"), workspace=None)
    departure = SimpleNamespace(offer=SimpleNamespace(is_released=is_released, names=("db",)))
    assert (source._compare(session, None, departure), warnings) == ((), expected)
