"""Marks for tests that not every machine can run."""

import pytest

from tests.support.privileges import why_unprivileged

NEEDS_PRIVILEGES = pytest.mark.skipif(bool(why_unprivileged()), reason=why_unprivileged())
"""For tests that create namespaces or mounts, load eBPF programs, or force the size of socket buffers."""
