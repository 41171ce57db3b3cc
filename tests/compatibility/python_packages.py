"""Installs the oldest or newest versions of the dependencies that `pyproject.toml` allows.

weavenet itself is not installed. It runs from the checkout through `PYTHONPATH`, so that checkouts can share the cache.
"""

import re
import sys
import tomllib
from pathlib import Path
from typing import Literal

from tests.support import download_cache as cache

CHECKOUT = Path(__file__).parents[2]
TEST_TOOLS = ("hypothesis", "pytest")
TESTS = (
    *("tests/unit/core/protocol/test_wire.py", "tests/unit/core/formats/test_recording.py", "tests/unit/crdt"),
    *(
        f"tests/unit/adapters/agent/http/test_{name}.py"
        for name in ("server", "status_text", "metrics", "status_routes", "ip_routes", "dns_routes", "peer_routes")
    ),
    *(
        "tests/unit/adapters/dns_server/test_hostile_queries.py",
        "tests/unit/adapters/dns_server/test_tcp_server.py",
        "tests/unit/adapters/agent/web_ui/test_routes.py",
    ),
    *(
        "tests/unit/adapters/agent/mesh/test_framing_encrypted.py",
        "tests/unit/adapters/agent/mesh/test_transport_passwords.py",
    ),
    *(
        "tests/unit/datapath/sleeve/test_encoder_and_decoder.py",
        "tests/unit/datapath/sleeve/test_datagram.py",
        "tests/unit/datapath/sleeve/test_reassembly.py",
        "tests/unit/sim/test_cli.py::test_usage_errors_are_explained",
    ),
    "tests/unit/docs/test_reference.py",
)
"""The tests that best exercise the libraries."""
WHAT = "Python packages"


def requirements() -> tuple[str, ...]:
    """Return the project's runtime dependencies."""
    project = tomllib.loads((CHECKOUT / "pyproject.toml").read_text())["project"]
    return tuple(project["dependencies"])


def oldest(requirement: str) -> str:
    """Pin a requirement to its lowest allowed version: `a>=1.2,<2` becomes `a==1.2`."""
    lowest = re.fullmatch(r"([\w.-]+)>=([\w.]+)(,.*)?", requirement)
    assert lowest is not None, f"{requirement}: every dependency needs a lower bound"
    return f"{lowest[1]}=={lowest[2]}"


def environment(age: Literal["oldest", "newest"]) -> Path:
    """Return the interpreter of a virtual environment with such versions. Raises: UnavailableError."""
    libraries = map(oldest, requirements()) if age == "oldest" else requirements()
    specs = (*libraries, *TEST_TOOLS)
    name = f"python-{age}"

    def make(path: Path) -> None:
        cache.run(sys.executable, "-m", "venv", "--without-pip", path, what=WHAT)
        _install(specs, path / "bin" / "python")

    with cache.locked(name):
        return cache.newest(name, (sys.base_prefix, *specs), make) / "bin" / "python"


def _install(specs: tuple[str, ...], python: Path) -> None:
    pip = (sys.executable, "-m", "pip", "--python", python, "install", "--quiet", "--only-binary=:all:")
    try:
        cache.run(*pip, *specs, what=WHAT)
    except cache.UnavailableError as error:
        if re.search("from versions: (?!none)|ResolutionImpossible", str(error)):
            # Other versions are available, or the requirements conflict, so this is not a network or registry failure.
            raise LookupError(f"pyproject.toml admits what cannot be installed: {error}") from error
        raise
