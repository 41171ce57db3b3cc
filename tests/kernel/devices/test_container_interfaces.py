"""Tests the namespaces to which no interface can be attached."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from core.kernel.objects import (
    ContainerVeth,
    Refused,
    Verb,
)
from tests.kernel.datapath_world import (
    MTU,
    Host,
    devices,
)
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = [pytest.mark.quick, NEEDS_PRIVILEGES]


@pytest.fixture
def host() -> Iterator[Host]:
    created = Host(9)
    yield created
    created.remove()


@pytest.mark.parametrize("is_a_file_left", [False, True])
def test_attach_to_a_missing_namespace_is_refused_with_a_hint(host: Host, tmp_path: Path, is_a_file_left: bool) -> None:
    host.create(*devices(9))
    path = tmp_path / "gone"
    if is_a_file_left:
        # Docker leaves such a file behind for a while.
        path.touch()
    item = ContainerVeth("gone", "ethwe", "vethwepl0000001", str(path), "02:00:00:00:02:01", MTU)
    result = host.execute(Verb.CREATE, item)
    assert isinstance(result, Refused)
    assert "start the container" in result.hint


def test_attach_to_the_hosts_own_namespace_is_refused(host: Host) -> None:
    host.create(*devices(9))
    item = ContainerVeth("self", "ethwe", "vethwepl0000002", "/proc/thread-self/ns/net", "02:00:00:00:02:02", MTU)
    result = host.execute(Verb.CREATE, item)
    assert isinstance(result, Refused)
    assert "is the host's own network namespace" in result.why
