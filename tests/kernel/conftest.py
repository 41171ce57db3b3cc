"""Fixtures for the tests in all subjects of the datapath."""

from collections.abc import Iterator

import pytest

from datapath.bpf.programs import Programs
from tests.kernel.datapath_world import Namespace


@pytest.fixture
def other() -> Iterator[Namespace]:
    """A second, empty network namespace."""
    namespace = Namespace()
    yield namespace
    namespace.remove()


@pytest.fixture
def programs() -> Iterator[Programs]:
    """The eBPF programs with new maps, attached to nothing."""
    namespace = Namespace()
    try:
        loaded = namespace.run(lambda: Programs(None))
    finally:
        namespace.remove()
    yield loaded
    loaded.close()
