"""Tests what counts as data if Docker describes only some files. `tests/docker/versions` tests the real API."""

import base64
import io
import json
import tarfile
from pathlib import Path

import pytest

from adapters.shared.docker.container import parse_container
from adapters.tools.compose import layer_survey
from core.compose.writable_layer import places_with_data

CONTAINER = parse_container({"Id": "e3" * 32, "Name": "/db", "Created": "2026-01-01T00:00:00Z"})


@pytest.mark.parametrize("total", [40_000_000, -1])
@pytest.mark.parametrize(("is_deleted", "places"), [(False, ["/app"]), (True, [])])
def test_a_file_that_docker_cannot_describe_counts_as_data_unless_it_is_gone(
    monkeypatch: pytest.MonkeyPatch, total: int, is_deleted: bool, places: list[str]
) -> None:
    changes = [{"Path": "/app/db", "Kind": layer_survey.MODIFIED}]
    responses = iter(({"SizeRw": total}, changes, [] if is_deleted else changes))
    monkeypatch.setattr(layer_survey, "send_request", lambda *_, **__: next(responses))
    monkeypatch.setattr(layer_survey, "header_field", lambda *_: "")
    assert places_with_data(layer_survey.layer_files("", CONTAINER)) == places


def test_no_file_is_queried_while_that_would_create_a_bind_mounts_source(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    mounts = [{"Type": "bind", "Source": str(tmp_path / "missing"), "Destination": "/uploads"}]
    container = parse_container({"Id": CONTAINER.id, "Name": "/db", "Created": CONTAINER.created_at, "Mounts": mounts})
    member = tarfile.TarInfo("app/db")
    member.size = 200_000
    responses = iter(({"SizeRw": member.size}, [{"Path": "/app/db", "Kind": layer_survey.ADDED}]))
    monkeypatch.setattr(layer_survey, "send_request", lambda *_, **__: next(responses))
    monkeypatch.setattr(layer_survey, "response_body", lambda *_, **__: io.BytesIO(member.tobuf()))
    monkeypatch.setattr(layer_survey, "header_field", lambda *_: pytest.fail("Docker would create the directory"))
    assert layer_survey.layer_files("", container) == {"/app/db": member.size}


@pytest.mark.parametrize(("year", "places"), [(2025, []), (2026, ["/app"])], ids=["chown", "written"])
def test_a_file_of_the_image_is_data_once_it_was_written_to(
    monkeypatch: pytest.MonkeyPatch, year: int, places: list[str]
) -> None:
    status = {"size": 40_000_000, "mode": 0o644, "mtime": f"{year}-06-01T00:00:00Z"}
    responses = iter(({"SizeRw": status["size"]}, [{"Path": "/app/db", "Kind": layer_survey.MODIFIED}]))
    monkeypatch.setattr(layer_survey, "send_request", lambda *_, **__: next(responses))
    monkeypatch.setattr(layer_survey, "header_field", lambda *_: base64.b64encode(json.dumps(status).encode()))
    assert places_with_data(layer_survey.layer_files("", CONTAINER)) == places
