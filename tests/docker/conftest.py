"""The fixture that the Docker tests share: one real Docker daemon behind weavenet's Docker API proxy."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.docker.proxied import Proxied, text_for
from tests.support.labs import quiet_lab


@pytest.fixture(scope="session")
def docker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Proxied]:
    """The shared daemon and its proxy. Modules that need a different daemon override this fixture."""
    folder = tmp_path_factory.mktemp("docker")
    text = text_for(folder)
    # The agent starts first and waits for the daemon.
    with quiet_lab(text) as lab:
        made = Proxied(lab, "A", folder)
        try:
            yield made
        finally:
            made.end()
