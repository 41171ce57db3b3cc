"""Tests duplicate address detection: which replies are reported, and what happens if no probe can be sent."""

import errno
import socket
from ipaddress import ip_address

import pytest

from adapters.agent.kernel import address_prober
from adapters.agent.kernel.address_prober import AddressProber, Ip
from core.effects import ProbeAddresses
from core.events import AddressesProbed
from core.log_level import LogLevel
from core.types import address_of
from tests.support.timeouts import UNIT_TIMEOUT_S
from tests.unit.adapters.agent.loop_harness import run
from tests.unit.adapters.agent.running_parts import running
from tests.unit.adapters.agent.watching import Watcher

ADDRESS, MAC = address_of("10.32.0.7"), "02:00:00:00:00:07"


class Bridge:
    """A prober whose replies the test supplies, one for each byte on a socket."""

    def __init__(self) -> None:
        self._receiver, self._sender = socket.socketpair()
        self.fileno = self._receiver.fileno
        self.error: OSError | None = None

    def probe(self, _addresses: object) -> None:
        if self.error is not None:
            raise self.error

    def reply(self, *last_octets: int) -> None:
        self._sender.send(bytes(last_octets))

    def read(self) -> list[tuple[Ip, str]]:
        return [(ip_address(f"10.32.0.{octet}"), MAC) for octet in self._receiver.recv(99)]

    def close(self) -> None:
        self._receiver.close()
        self._sender.close()


def test_late_reply_is_reported_once_and_a_reply_for_another_address_is_not(monkeypatch: pytest.MonkeyPatch) -> None:
    async def test() -> None:
        bridge, watcher = Bridge(), Watcher()
        part = AddressProber(bridge, watcher.report, print)
        async with running(part):
            part.probe(ProbeAddresses(1, (ADDRESS,)))
            await watcher.next(AddressesProbed)
            bridge.reply(8, 7, 7)
            await watcher.next(AddressesProbed, 2)
        await part.close()
        assert watcher.events == [AddressesProbed(1, ()), AddressesProbed(1, ((ADDRESS, MAC),))]

    monkeypatch.setattr(address_prober, "LATE_S", UNIT_TIMEOUT_S)
    run(test)


@pytest.mark.parametrize(("number", "level"), [(errno.ENODEV, LogLevel.DEBUG), (errno.EPERM, LogLevel.WARNING)])
def test_addresses_count_as_free_if_probes_fail_and_that_is_logged_once(number: int, level: LogLevel) -> None:
    async def test() -> None:
        bridge, watcher, log = Bridge(), Watcher(), list[object]()
        bridge.error = OSError(number, "failed")
        part = AddressProber(bridge, watcher.report, lambda *line: log.append(line))
        for probe in (1, 2):
            part.probe(ProbeAddresses(probe, (ADDRESS,)))
            assert await watcher.next(AddressesProbed, probe) == AddressesProbed(probe, ())
        await part.close()
        assert log == [(level, "cannot probe for duplicate addresses: failed")]

    run(test)
