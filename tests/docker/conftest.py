"""The fixture that the Docker tests share: one real Docker daemon behind weavenet's Docker API proxy."""

from collections.abc import Iterator

import pytest

from tests.docker.proxied import Proxied, proxy_lab_file
from tests.support.labs import quiet_lab


@pytest.fixture(scope="session")
def docker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Proxied]:
    """The shared daemon and its proxy. Modules that need a different daemon override this fixture."""
    directory = tmp_path_factory.mktemp("docker")
    text = proxy_lab_file(directory)
    # The agent starts first and waits for the daemon.
    with quiet_lab(text) as lab:
        daemon = Proxied(lab, "A", directory)
        try:
            yield daemon
        finally:
            daemon.end()
