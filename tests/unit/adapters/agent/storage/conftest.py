"""A host with an empty history."""

from pathlib import Path

import pytest

from tests.unit.adapters.agent.storage.histories import Host


@pytest.fixture
def host(tmp_path: Path) -> Host:
    return Host(tmp_path / "history.db")
