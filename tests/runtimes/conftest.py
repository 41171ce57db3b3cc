"""The host that all tests of container runtimes share."""

import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.kubernetes.images import BOX, PORT, make_images
from tests.runtimes.cni_world import CniHost, lab
from tests.runtimes.podman_world import Podman
from tests.runtimes.runtime_world import Runtimes, need
from tests.support.download_cache import UnavailableError


@pytest.fixture(scope="session")
def host() -> Iterator[CniHost]:
    """A host with an agent."""
    with lab() as running_lab:
        yield CniHost(running_lab)


@pytest.fixture(scope="session")
def runtimes(host: CniHost) -> Iterator[Runtimes]:
    """Container runtimes on that host."""
    # Podman rejects paths longer than 50 characters.
    with tempfile.TemporaryDirectory(prefix="weave-cni-") as directory:
        runtime = Runtimes(host, Path(directory))
        try:
            yield runtime
        finally:
            runtime.end()


@pytest.fixture(scope="session")
def image(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """An archive with an image."""
    need("busybox")
    file = tmp_path_factory.mktemp("image") / "box.tar"
    make_images(file)
    return file


@pytest.fixture(scope="session")
def podman(host: CniHost, image: Path) -> Iterator[Podman]:
    """Podman 5 on that host."""
    need("runc", "nft")
    # Podman rejects paths longer than 50 characters.
    with tempfile.TemporaryDirectory(prefix="weave-pod-") as directory:
        try:
            runtime = Podman(host, Path(directory))
        except UnavailableError as error:
            pytest.skip(f"nothing of Podman 5 is tested: {error}")
        runtime.podman("load", "--quiet", "--input", str(image))
        try:
            yield runtime
        finally:
            runtime.podman("rm", "--all", "--force", "--time", "0")


@pytest.fixture(scope="session")
def web(podman: Podman) -> str:
    """The ID of a long-running Podman 5 container: `web`, with the alias `www`, published on port 8098."""
    options = ("--name", "web", "--network", "weave", "--network-alias", "www", "--publish", f"8098:{PORT}")
    return podman.podman("run", "--detach", *options, BOX)
