"""Checks that the generated reference documentation is up to date."""

import importlib.util
from pathlib import Path
from types import ModuleType

import pytest

REFERENCE = Path(__file__).parents[3] / "docs" / "reference"


@pytest.fixture
def make(monkeypatch: pytest.MonkeyPatch) -> ModuleType:
    monkeypatch.setenv("COLUMNS", "100")
    spec = importlib.util.spec_from_file_location("make_reference", REFERENCE / "make.py")
    assert spec is not None
    assert spec.loader is not None
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


def test_the_reference_is_up_to_date(make: ModuleType) -> None:
    pages = {
        "facts.md": make.facts,
        "cli.md": make.cli,
        "metrics.md": make.metrics,
        "http.md": make.http,
        "weave.1": make.man,
    }
    for name, generate in pages.items():
        assert (REFERENCE / name).read_text() == generate(), "run: python docs/reference/make.py"
