"""Settings for all tests, and the option that selects the tests of a `make` target."""

import faulthandler
import gc
import sys
import threading

import hypothesis
import pytest

from tests import cpu_time
from tests.support import other_docker
from tests.targets import LONG, TARGETS, target_of

# How long an example takes depends on the machine's load more than on the code. A run must be repeatable, so the
# examples are fixed; `pytest --hypothesis-profile=fresh` draws new ones.
fresh = hypothesis.settings(deadline=None, suppress_health_check=[hypothesis.HealthCheck.too_slow])
hypothesis.settings.register_profile("fresh", fresh)
hypothesis.settings.register_profile("weave", fresh, derandomize=True)
hypothesis.settings.load_profile("weave")

# With the default threshold, Python scans the ten thousand collected tests over and over.
gc.set_threshold(50_000)

EXIT_TIMEOUT_S = 60


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--target", choices=TARGETS, help="run only the tests of this make target")


def pytest_configure(config: pytest.Config) -> None:
    config.pluginmanager.register(cpu_time)
    other_docker.put_on_path()


def pytest_unconfigure(config: pytest.Config) -> None:
    """Python waits for any thread that a failed test has left running. Print its stack, and exit with 1 instead."""
    others = (thread for thread in threading.enumerate() if thread is not threading.main_thread())
    # An xdist worker idles until the whole run ends, and is then killed.
    if not hasattr(config, "workerinput") and not all(thread.daemon for thread in others):
        faulthandler.dump_traceback_later(EXIT_TIMEOUT_S, exit=True, file=sys.__stderr__)


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Deselect the tests of other targets and put the long files first; otherwise the order stays."""
    if target := config.getoption("target"):
        config.hook.pytest_deselected(items=[item for item in items if target_of(item) != target])
        items[:] = [item for item in items if target_of(item) == target]
    items.sort(key=lambda item: not item.nodeid.startswith(LONG))
