"""Fixtures for the tests of the firewall."""

from collections.abc import Iterator

import pytest

from tests.kernel.datapath_world import Namespace


@pytest.fixture
def host() -> Iterator[Namespace]:
    namespace = Namespace()
    yield namespace
    namespace.remove()
