"""Tests the alarms about host keys."""

import pytest

from core.facts.types import HostKeyRecord
from core.health.problems import Problem
from core.types import Instant
from core.version import VERSION
from core.views.problem_list import list_problems
from tests.unit.core.membership.lock.keyed_host import KeyedHost
from tests.unit.core.playbook import HIGH, LOW


@pytest.mark.parametrize(
    ("keys", "expected"),
    [
        (("key-1", "key-2"), []),
        (("key-1", "key-1"), ["these hosts have the same host key, so revoking one revokes all: n1, n9"]),
    ],
)
def test_connected_hosts_with_the_same_key_raise_an_alarm(keys: tuple[str, str], expected: list[str]) -> None:
    host = KeyedHost()
    for link, (peer, key) in enumerate(zip((LOW, HIGH), keys, strict=True), 1):
        host.meet(link, peer, HostKeyRecord(key, VERSION, ""))
    problems = list_problems(host.replica.describe(Instant(host.now_ms, 0)))
    assert [problem.result for problem in problems if problem.kind == Problem.HOST_KEY_SHARED] == expected
