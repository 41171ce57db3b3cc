"""A pytest plugin that adds each test's CPU time to the JUnit report, from which `summary.py` reads it.

The time includes the fixtures that the test sets up, and all daemons that run for it.
"""

from collections.abc import Generator

import pytest

from tests.support.task_clock import TaskClock

PROPERTY = "cpu_s"


def pytest_configure(config: pytest.Config) -> None:
    try:
        config.pluginmanager.register(Recorder(TaskClock()))
    except OSError:
        # Debian permits the clock only to root. The summary then says that it has no CPU times.
        return


class Recorder:
    def __init__(self, clock: TaskClock) -> None:
        self._clock = clock
        self._start_s = 0.0

    def pytest_runtest_logstart(self) -> None:
        self._start_s = self._clock.seconds()

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_teardown(self, item: pytest.Item) -> Generator[None]:
        try:
            return (yield)
        finally:
            item.user_properties.append((PROPERTY, f"{self._clock.seconds() - self._start_s:.4f}"))

    def pytest_unconfigure(self) -> None:
        self._clock.close()
