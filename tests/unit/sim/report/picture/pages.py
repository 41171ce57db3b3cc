"""The HTML timelines of the sample runs, which are rendered once for all tests."""

from collections.abc import Callable
from dataclasses import replace
from functools import cache

import pytest

from sim.report.picture.page import html_page
from sim.report.run_log import RunLog
from tests.unit.sim.stories import long_log, mixed_faults_log, partition_log

VIOLATION = "I2: 10.32.0.1 was given to <c2> on host 0; c1 on host 1 has it"


LogFactory = Callable[[], RunLog]
ALL_LOGS = pytest.mark.parametrize("make_log", [partition_log, mixed_faults_log, long_log])


@cache
def page_of(make_log: LogFactory) -> str:
    return html_page(make_log())


def with_violation(log: RunLog) -> RunLog:
    return replace(log, report=replace(log.report, violation=VIOLATION))
