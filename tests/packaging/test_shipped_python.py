"""Tests the Python that the Debian package, the image and the plugin carry."""

from pathlib import Path

import interpreter
import pytest
from architectures import native

from tests.support.download_cache import UnavailableError
from tests.support.root_host import shipped_python

PACKAGES_OF_LIBRARIES = {"libcrypto": "openssl", "libssl": "openssl", "libz": "libzlib"}
"""Any other library has the name of its package."""


@pytest.fixture
def python() -> Path:
    try:
        return shipped_python()
    except UnavailableError as error:
        pytest.skip(f"THE SHIPPED PYTHON IS NOT TESTED: {error}")


def test_the_sbom_and_the_licences_name_exactly_the_shipped_libraries(python: Path) -> None:
    libraries = (file.name.partition(".")[0] for file in python.glob("lib/*.so*"))
    packages = {"python", *(PACKAGES_OF_LIBRARIES.get(library, library) for library in libraries)}
    assert packages == {pin.name for pin in interpreter.shipped_pins(native().machine)}
    assert packages == {directory.name.partition("-")[0] for directory in python.glob("share/licenses/*")}
