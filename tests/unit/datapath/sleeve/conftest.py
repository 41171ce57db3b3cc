"""Fixtures for the tests of the sleeve."""

from collections.abc import Iterator

import pytest

from datapath.sleeve import aead
from tests.unit.datapath.sleeve.loopback_end import End, connected_ends


@pytest.fixture
def ends() -> Iterator[tuple[End, End]]:
    local, remote = connected_ends(aead.AEGIS)
    yield local, remote
    local.close()
    remote.close()
