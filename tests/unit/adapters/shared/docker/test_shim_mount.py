"""Tests when the data directory keeps containers of the proxy from running their shim."""

import os
from pathlib import Path
from types import SimpleNamespace

import pytest

from adapters.shared.docker.shim_mount import noexec_problem
from adapters.shared.options.settings import parse


@pytest.mark.parametrize(
    ("flags", "has_proxy", "is_reported"),
    [
        ({"/var": os.ST_NOEXEC | os.ST_NODEV, "/": 0}, True, True),
        ({"/var": os.ST_NOEXEC, "/": 0}, False, False),
        ({"/var/data": os.ST_NODEV, "/var": os.ST_NOEXEC}, True, False),
    ],
)
def test_nearest_existing_directory_decides_if_the_proxy_is_on(
    monkeypatch: pytest.MonkeyPatch, flags: dict[str, int], has_proxy: bool, is_reported: bool
) -> None:
    def statvfs(path: Path) -> SimpleNamespace:
        if str(path) not in flags:
            raise FileNotFoundError(path)
        return SimpleNamespace(f_flag=flags[str(path)])

    settings = parse(["--name=::1", "--data-dir=/var/data", f"--proxy={str(has_proxy).lower()}"], {})
    monkeypatch.setattr(os, "statvfs", statvfs)
    assert bool(noexec_problem(settings.proxy)) == is_reported
