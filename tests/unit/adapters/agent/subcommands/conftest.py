"""Keeps the subcommands away from this host's agent and Docker daemon."""

from pathlib import Path

import pytest


@pytest.fixture(autouse=True)
def no_agent_or_docker(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("WEAVE_RUNTIME_DIR", str(tmp_path))
    monkeypatch.setenv("DOCKER_HOST", f"unix://{tmp_path}/docker.sock")
