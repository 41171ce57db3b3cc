"""Fixtures for the tests of the checks."""

from collections.abc import Iterator

import pytest

from adapters.tools.lab.hosts import Lab
from tests.kernel.checks.doctor_lab import ONE
from tests.support.labs import quiet_lab


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    with quiet_lab(ONE) as lab:
        yield lab
