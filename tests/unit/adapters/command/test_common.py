"""Tests how commands resolve the container that an argument names."""

import re
from pathlib import Path

import pytest

from adapters.command import common
from adapters.command.cli import main

pytestmark = pytest.mark.usefixtures("no_agent_or_docker")


def test_empty_container_name_is_rejected(capfd: pytest.CaptureFixture[str]) -> None:
    """This happens when a script passes an unset variable."""
    for verb in ("attach", "detach", "dns-add", "dns-remove"):
        assert main([verb, ""]) == 1
        assert capfd.readouterr().err.startswith("the container name is empty")


def test_number_too_large_for_a_pid_is_treated_as_a_container_id(tmp_path: Path) -> None:
    process, container = (common.container_of(name, must_exist=False) for name in ("7", "123456789012"))
    assert (process.name, process.netns) == ("pid-7", "/proc/7/ns/net")
    assert (container.name, container.netns) == ("123456789012", "")
    with pytest.raises(common.Failure, match=re.escape(f"connect to Docker at unix://{tmp_path}/docker.sock: no")):
        common.container_of("123456789012")
