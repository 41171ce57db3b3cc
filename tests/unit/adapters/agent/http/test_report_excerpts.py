"""Tests the HTTP routes that return parts of the status report."""

import json
from pathlib import Path
from typing import Any

from tests.unit.adapters.agent.http.sample_hosts import SMALL_ROUTES, waiting_for_a_quorum
from tests.unit.adapters.agent.http.served import FakeBackend, Get, with_server


def is_excerpt(part: Any, whole: Any) -> bool:
    if isinstance(part, dict):
        return all(is_excerpt(value, whole[key]) for key, value in part.items())
    if isinstance(part, list):
        return len(part) == len(whole) and all(map(is_excerpt, part, whole, strict=True))
    return bool(part == whole)


def test_each_excerpt_has_the_fields_and_values_of_the_report(tmp_path: Path) -> None:
    async def scenario(_backend: FakeBackend, get: Get) -> None:
        control = str(tmp_path / "control.sock")
        report = json.loads((await get(control, "GET /report"))[1])
        assert await get(control, "GET /version") == (200, report["Version"])
        for path in SMALL_ROUTES[1:]:
            assert is_excerpt(json.loads((await get(control, f"GET {path}"))[1]), report), path

    with_server(tmp_path, (), scenario, waiting_for_a_quorum())
