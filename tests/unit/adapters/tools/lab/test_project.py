"""Tests which directories and mounts `weave lab up --project` refuses."""

from pathlib import Path

import pytest

from adapters.tools.compose.project import Project
from adapters.tools.lab.file import LabError
from adapters.tools.lab.project import SIZE_MAX_MB, checked, outside_mounts


def test_only_writable_mounts_of_the_machines_data_are_reported(tmp_path: Path) -> None:
    (tmp_path / "link").symlink_to("/srv")
    mounts = {
        "inside": {"type": "bind", "source": f"{tmp_path}/data"},
        "socket": {"type": "bind", "source": "/var/run/docker.sock"},
        "reader": {"type": "bind", "source": "/srv", "read_only": True},
        "named": {"type": "volume", "source": "plain"},
        "anonymous": {"type": "volume"},
        "sibling": {"type": "bind", "source": f"{tmp_path}-data"},
        "linked": {"type": "bind", "source": f"{tmp_path}/link/data"},
        "device": {"type": "volume", "source": "bound"},
    }
    volumes = {"plain": {"name": "plain"}, "bound": {"name": "bound", "driver_opts": {"o": "bind", "device": "/srv"}}}
    services = {name: {"volumes": [mount]} for name, mount in mounts.items()}
    reported = outside_mounts(Project({"name": "shop", "services": services, "volumes": volumes}), tmp_path)
    assert list(reported) == [f"sibling: {tmp_path}-data", f"linked: {tmp_path}/link/data", "device: /srv"]


def test_large_directory_is_refused_even_if_forced(tmp_path: Path) -> None:
    with (tmp_path / "dump").open("w") as file:
        file.truncate(SIZE_MAX_MB * 10**6 + 1)
    with pytest.raises(LabError, match=f"has {SIZE_MAX_MB + 1} MB, and the limit is"):
        checked(tmp_path, is_forced=True)


@pytest.mark.parametrize("path", ["/", "/no/such/directory", __file__])
def test_path_that_cannot_be_copied_is_refused(path: str) -> None:
    with pytest.raises(LabError, match="is not a project's directory"):
        checked(Path(path), is_forced=True)
