"""Fixtures for the tests of the sleeve process."""

from collections.abc import Iterator

import pytest

from tests.kernel.sleeve.worker_world import SleeveHost, pair


@pytest.fixture(params=[True, False], ids=["sealed", "plain"])
def hosts(request: pytest.FixtureRequest) -> Iterator[tuple[SleeveHost, SleeveHost]]:
    created = pair(is_sealed=request.param)
    yield created
    for host in created:
        host.remove()


@pytest.fixture
def encrypted() -> Iterator[tuple[SleeveHost, SleeveHost]]:
    created = pair()
    yield created
    for host in created:
        host.remove()
