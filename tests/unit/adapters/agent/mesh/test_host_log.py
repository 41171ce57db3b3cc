"""Tests the log of hosts that connect, are lost or are rejected."""

from adapters.agent.mesh.host_log import LINES_MAX, REPEAT_S, HostLog
from core.events import DialFailed, LinkDown, LinkUp
from core.health.problems import Problem
from core.types import HostPort, LinkId
from tests.unit.core.playbook import HIGH, Playbook, config, hello


class LoggingHost:
    def __init__(self) -> None:
        self.book, self.lines, self.now_s = Playbook(config(trusted=("0.0.0.0/0",))), list[str](), 0.0
        self.book.start()
        sessions = self.book.replica.mesh.sessions
        self.log = HostLog(sessions, lambda _level, text: self.lines.append(text), lambda: self.now_s)
        sessions.listeners += (self.log,)

    def accept(self, link: int, address: str) -> None:
        self.book.happens(LinkUp(LinkId(link), False, HostPort(address, 40_000), None, f"{link:016x}", False))

    def reject(self, link: int, address: str, code: Problem = Problem.WRONG_PASSWORD) -> None:
        self.accept(link, address)
        self.book.happens(LinkDown(LinkId(link), "wrong password", code=code))


def test_host_is_logged_by_name_and_address_when_it_connects_and_when_it_is_lost() -> None:
    host = LoggingHost()
    host.accept(1, "192.0.2.2")
    host.book.hears(1, hello(HIGH, nickname="host2"))
    host.book.happens(LinkDown(LinkId(1), "connection reset"))
    assert host.lines == [
        f"connected to host2 ({HIGH}) at 192.0.2.2",
        f"lost the connection to host2 ({HIGH}) at 192.0.2.2: connection reset",
    ]


def test_repeated_rejection_is_logged_rarely_and_a_port_scan_never() -> None:
    host = LoggingHost()
    for link in (1, 2, 3):
        host.reject(link, "192.0.2.2")
    host.reject(4, "192.0.2.3", Problem.NOT_A_PEER)
    host.log.dial_failed(DialFailed("192.0.2.4", "connection refused", Problem.CONNECTION_REFUSED))
    assert host.lines == ["rejected a connection from 192.0.2.2: wrong password"]
    host.now_s += REPEAT_S
    host.reject(5, "192.0.2.2")
    assert len(host.lines) == 2


def test_flood_of_rejections_is_limited_and_does_not_displace_a_connection() -> None:
    host = LoggingHost()
    for link in range(1, 100):
        host.reject(link, f"198.51.100.{link}")
    assert len(host.lines) == LINES_MAX + 1
    assert host.lines[-1].startswith("further rejections are not logged")
    host.accept(100, "192.0.2.2")
    host.book.hears(100, hello(HIGH, nickname="host2"))
    assert host.lines[-1].startswith("connected to host2")
