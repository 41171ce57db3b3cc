"""Tests which path of a container's network namespace is used."""

import os
from pathlib import Path

import pytest

from adapters.shared.docker.container import parse_container
from adapters.shared.docker.sandbox import OWN, PATH_SIZE_MAX, is_namespace, namespace_of, path_through

BY_PID = f"/proc/{os.getpid()}/ns/net"


def path_for(key: object) -> str:
    return namespace_of(parse_container({"State": {"Pid": os.getpid()}, "NetworkSettings": {"SandboxKey": str(key)}}))


def test_dockers_path_is_used_only_if_it_is_the_same_namespace_and_short_enough(tmp_path: Path) -> None:
    (tmp_path / "other").touch()
    (tmp_path / ("n" * PATH_SIZE_MAX)).symlink_to(OWN)
    assert path_for(OWN) == OWN
    for key in ("", tmp_path / "missing", tmp_path / "other", tmp_path / ("n" * PATH_SIZE_MAX)):
        assert path_for(key) == BY_PID, key


def test_file_that_remains_after_an_unmount_is_not_a_namespace(tmp_path: Path) -> None:
    (tmp_path / "unmounted").touch()
    assert list(map(is_namespace, (BY_PID, str(tmp_path / "unmounted"), str(tmp_path / "missing")))) == [
        True,
        False,
        False,
    ]


@pytest.mark.parametrize("is_known", [False, True])
def test_path_of_a_daemon_in_our_mount_namespace_or_with_an_unknown_pid_is_unchanged(is_known: bool) -> None:
    assert path_through(os.getpid() if is_known else 0, "/var/run/docker/netns/1") == "/var/run/docker/netns/1"
