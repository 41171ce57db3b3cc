"""Tests which files of a container's writable layer count as data."""

import pytest

from core.compose.writable_layer import GROWTH_MAX_BYTES, PLACES_MAX, lasting_files, places_with_data

DATA = ("/var/lib/db/table", "/app/data.db", "/etc/pihole/gravity.db", "/var/lib/kafka/0.log", "/catalog/x", "/cache")
DISPOSABLE = (
    *("/tmp/upload", "/var/cache/nginx/page", "/var/log/app", "/run/s6/x", "/root/.cache/pip/x", "/app/Logs/today"),
    *("/app/__pycache__/main.pyc", "/usr/local/lib/python3/x.py", "/etc/ssl/certs/ca-certificates.crt"),
)


@pytest.mark.parametrize("path", DATA + DISPOSABLE)
def test_all_files_count_but_temporary_ones_caches_logs_and_programs(path: str) -> None:
    assert lasting_files([path]) == [path] * (path in DATA)


def test_a_directory_does_not_count_for_the_files_in_it() -> None:
    assert lasting_files(["/var", "/var/cache", "/var/cache/page"]) == []


def test_small_files_count_together() -> None:
    half = GROWTH_MAX_BYTES // 2
    assert places_with_data({"/db/a": half, "/db/b": half}) == []
    assert places_with_data({"/db/a": half, "/db/b": half, "/db/base/1/c": 1, "/mount-point": 0}) == ["/db"]


def test_the_largest_places_are_named_first_and_the_root_never() -> None:
    sizes = {f"/d{number}/file": number + 1 for number in range(PLACES_MAX)} | {"/app.sqlite": GROWTH_MAX_BYTES}
    assert places_with_data(sizes) == ["/app.sqlite", "/d4", "/d3", "/d2", "/d1"]
