"""Tests which traffic opens a direct path, and when the path is closed."""

from core.mesh.connections.direct_paths import BUSY_MS, IDLE_MS, DirectPaths
from core.types import Instant, PeerName
from tests.unit.core.contexts import context_of
from tests.unit.core.playbook import HIGH, LOW


class Traffic:
    def __init__(self) -> None:
        self.context = context_of()
        self.paths = DirectPaths(self.context)

    def wanted_after(self, now_ms: int, *peers: PeerName, limit: int = 8) -> list[PeerName]:
        self.context.at = Instant(now_ms, 0)
        self.paths.traffic_seen(peers)
        return self.paths.wanted(limit)


def test_path_opens_at_the_second_report_in_quick_succession_and_closes_when_idle() -> None:
    traffic = Traffic()
    assert traffic.wanted_after(0, LOW, HIGH) == []
    assert traffic.wanted_after(BUSY_MS, LOW) == [LOW]
    assert traffic.wanted_after(BUSY_MS + 1, HIGH) == [LOW]
    assert traffic.wanted_after(BUSY_MS + IDLE_MS - 1) == [LOW]
    assert traffic.wanted_after(BUSY_MS + IDLE_MS) == []


def test_new_path_evicts_an_idle_one_at_the_limit_but_not_a_busy_one() -> None:
    traffic = Traffic()
    for now_ms, peer in enumerate((HIGH, HIGH, LOW, LOW)):
        traffic.wanted_after(now_ms, peer)
    assert traffic.wanted_after(BUSY_MS, LOW, limit=1) == [HIGH]
    assert traffic.wanted_after(2 * BUSY_MS, LOW, limit=1) == [LOW]


def test_failed_path_is_retried_only_after_a_pause() -> None:
    traffic = Traffic()
    traffic.paths.give_up(LOW)
    traffic.wanted_after(IDLE_MS - 2, LOW)
    assert traffic.wanted_after(IDLE_MS - 1, LOW) == []
    assert traffic.wanted_after(IDLE_MS, LOW) == [LOW]
