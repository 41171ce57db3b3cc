"""A container image with Debian's PostgreSQL, Redis, nginx and Python."""

import subprocess

import pytest

from tests.support import debian_root
from tests.support.download_cache import UnavailableError

UNUSED = ("libLLVM*", "libz3*", "bitcode", "perl*", "libperl*", "gconv", "i18n")
"""Large parts of the packages that are left out of the image."""


def applications_image(*excluded: str) -> bytes:
    """Return an archive for `docker import`, without the files that match some patterns, or skip the test."""
    try:
        root = debian_root.applications()
    except UnavailableError as error:
        pytest.skip(f"NO REAL APPLICATION IS TESTED: {error}")
    return subprocess.check_output(("tar", "-cC", root, *(f"--exclude={name}" for name in (*UNUSED, *excluded)), "."))
