"""Tests that output for people shows container names instead of IDs."""

import pytest

from adapters.command import common
from adapters.command.cli import main

pytestmark = pytest.mark.usefixtures("no_agent_or_docker")


def test_error_messages_replace_container_ids_with_names(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    web, other, endpoint = "a1" * 32, "b2" * 32, "c3" * 32
    monkeypatch.setattr("adapters.command.container_names.container_names", lambda: {web: "web", endpoint: "db\x1b"})

    def fail(_args: list[str]) -> str:
        raise common.Failure(f"{web} and endpoint-{endpoint} have what {other} wants")

    monkeypatch.setattr("adapters.command.status.why", fail)
    assert main(["why", "x"]) == 1
    assert capsys.readouterr().err == f"web and db? have what {other[:12]} wants\n"
