"""Health checks of endpoints that appear, fail and recover: which changes are reported, and when."""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections.abc import AsyncIterator, Callable
from dataclasses import replace
from pathlib import Path

import pytest

from adapters.agent.health_checks.checker import Checker, HealthState, Pace
from adapters.agent.health_checks.resolver import Resolved
from core.effects import CheckEndpoints
from core.events import EndpointsChecked
from core.services.health_checks import Check, CheckResult
from tests.support.timeouts import TIMEOUT_S

LOOPBACK = "127.0.0.1"
PACE = Pace(interval_s=0.05, again_s=0.01, timeout_s=0.2, free_s=0.0)


class Watch:
    """A checker and the events that it has reported."""

    def __init__(self, programs: Path, names: dict[str, Resolved], pace: Pace) -> None:
        self.names = names
        self.told: list[EndpointsChecked] = []
        self.checker = Checker(
            self.told.append, pace=pace, programs=programs, resolve=lambda host: names.get(host, Resolved((host,)))
        )

    def results(self) -> list[CheckResult]:
        return [result for event in self.told for result in event.results]

    async def until(self, is_so: Callable[[], object]) -> None:
        async with asyncio.timeout(TIMEOUT_S):
            while not is_so():
                await asyncio.sleep(0.005)


@contextlib.asynccontextmanager
async def watch(programs: Path = Path("/nowhere"), pace: Pace = PACE, **names: Resolved) -> AsyncIterator[Watch]:
    found = Watch(programs, names, pace)
    try:
        yield found
    finally:
        await found.checker.close()


def listener(port: int = 0, address: str = LOOPBACK) -> socket.socket:
    return socket.create_server((address, port), backlog=64)


def port_of(server: socket.socket) -> int:
    return int(server.getsockname()[1])


def test_tcp_check_reports_failure_and_recovery_without_reaching_accept() -> None:
    async def look() -> None:
        async with watch() as seen:
            with listener() as server:
                server.setblocking(False)
                check = Check(LOOPBACK, port_of(server), "tcp")
                seen.checker.check(CheckEndpoints((check,), ()))
                await seen.until(seen.results)
                with contextlib.suppress(BlockingIOError):
                    raise AssertionError(f"the program was bothered: {server.accept()}")
            well = CheckResult(check, (LOOPBACK,), "")
            dead = CheckResult(check, (), "connection refused")
            await seen.until(lambda: seen.results() == [well, dead])
            with listener(check.port):
                await seen.until(lambda: seen.results() == [well, dead, well])

    asyncio.run(look())


@pytest.mark.parametrize(
    ("looks", "verdicts"),
    [
        ("+-+-+--+-+--++", "++++++-------+"),
        ("-+", "?+"),
        ("--++", "?--+"),
    ],
)
def test_health_state_needs_consecutive_results_except_for_the_first_success(looks: str, verdicts: str) -> None:
    state, found = HealthState(), ""
    for look in looks:
        state.record_result("" if look == "+" else "no answer")
        found += {None: "?", True: "+", False: "-"}[state.is_healthy]
    assert found == verdicts


def test_check_timeout_is_a_failure_and_does_not_delay_other_checks() -> None:
    async def look() -> None:
        with listener() as deaf, listener() as server, contextlib.ExitStack() as stack:
            # Fill the accept queue, so that the kernel drops further SYNs.
            deaf.listen(0)
            for _ in range(3):
                caller = stack.enter_context(socket.socket())
                caller.setblocking(False)
                caller.connect_ex((LOOPBACK, port_of(deaf)))
            async with watch() as seen:
                silent, well = (Check(LOOPBACK, port_of(one), "tcp") for one in (deaf, server))
                seen.checker.check(CheckEndpoints(tuple(sorted((silent, well))), ()))
                await seen.until(lambda: len(seen.results()) == 2)
                expected = [CheckResult(well, (LOOPBACK,), ""), CheckResult(silent, (), "no answer")]
                assert seen.results() == expected

    asyncio.run(look())


def test_hostname_check_reports_only_healthy_addresses_or_the_dns_error() -> None:
    async def look() -> None:
        with listener() as one:
            async with watch(db=Resolved((LOOPBACK, "127.0.0.2"))) as seen:
                check, nobody = Check("db", port_of(one), "tcp"), Check("nobody", 1, "none")
                seen.names["nobody"] = Resolved((), "cannot resolve nobody")
                seen.checker.check(CheckEndpoints((check, nobody), ()))
                await seen.until(lambda: len(seen.results()) == 2)
                expected = [CheckResult(check, (LOOPBACK,), ""), CheckResult(nobody, (), "cannot resolve nobody")]
                assert sorted(seen.results(), key=lambda result: result.check) == expected

    asyncio.run(look())


def test_check_type_none_reports_all_resolved_addresses_as_healthy() -> None:
    async def look() -> None:
        async with watch(db=Resolved(("192.0.2.7", "192.0.2.8"))) as seen:
            seen.checker.check(CheckEndpoints((Check("db", 53, "none"),), ()))
            await seen.until(seen.results)
            assert seen.results() == [CheckResult(Check("db", 53, "none"), ("192.0.2.7", "192.0.2.8"), "")]

    asyncio.run(look())


def test_check_script_runs_only_if_valid_and_its_exit_status_decides(tmp_path: Path) -> None:
    program, evil = tmp_path / "is-odd", tmp_path / "evil"
    program.write_text('#!/bin/sh\n[ "$1" = 192.0.2.7 ] && exit $(( ($2 + 1) % 2 ))\n')
    program.chmod(0o755)
    evil.write_text(f"#!/bin/sh\ntouch {tmp_path}/done\n")
    evil.chmod(0o777)

    async def look() -> None:
        async with watch(tmp_path) as seen:
            odd, even = (Check("192.0.2.7", port, "is-odd") for port in (7, 8))
            bad = [Check("192.0.2.7", 7, how) for how in ("../evil", "evil", "missing")]
            seen.checker.check(CheckEndpoints(tuple(sorted((odd, even, *bad))), ()))
            await seen.until(lambda: len(seen.results()) == 5)
            found = {result.check: result for result in seen.results()}
            assert found[odd].addresses == ("192.0.2.7",)
            assert found[even].why == "is-odd exited with status 1"
            assert "'../evil' is not a valid program name" in found[bad[0]].why
            assert "evil: it must be owned by root" in found[bad[1]].why
            assert "no such file" in found[bad[2]].why

    asyncio.run(look())
    assert not (tmp_path / "done").exists()


def test_ports_in_use_are_reported_on_every_request_and_every_change() -> None:
    async def look() -> None:
        async with watch() as seen:
            with listener(address="0.0.0.0") as server, listener() as hidden:
                ports = tuple(sorted((("tcp", port_of(server)), ("tcp", port_of(hidden)), ("udp", port_of(server)))))
                for count in (1, 2):
                    seen.checker.check(CheckEndpoints((), ports))
                    await seen.until(lambda count=count: len(seen.told) == count)  # type: ignore[misc]
                busy = EndpointsChecked((), (("tcp", port_of(server)),), (("tcp", port_of(hidden)),))
                assert seen.told == [busy, busy], "who listens on loopback alone is in nobody's way"
            await seen.until(lambda: seen.told[-1] == EndpointsChecked((), ()))

    asyncio.run(look())


def test_closed_port_is_reported_as_free_only_after_a_grace_period() -> None:
    async def look() -> None:
        async with watch(pace=replace(PACE, free_s=3.0)) as seen:
            with listener(address="0.0.0.0") as server:
                port = ("tcp", port_of(server))
                seen.checker.check(CheckEndpoints((), (port,)))
                await seen.until(lambda: seen.told)
            seen.checker.check(CheckEndpoints((), (port,)))
            await seen.until(lambda: len(seen.told) == 3)
            assert seen.told == [EndpointsChecked((), found) for found in ((port,), (port,), ())]

    asyncio.run(look())


def test_removed_check_is_no_longer_run() -> None:
    async def look() -> None:
        async with watch() as seen:
            with listener() as server, listener() as other:
                former, check = (Check(LOOPBACK, port_of(one), "tcp") for one in (server, other))
                seen.checker.check(CheckEndpoints((former,), ()))
                await seen.until(seen.results)
                seen.checker.check(CheckEndpoints((check,), ()))
                await seen.until(lambda: len(seen.results()) == 2)
            await seen.until(lambda: len(seen.results()) == 3)
            assert [result.check for result in seen.results()] == [former, check, check]

    asyncio.run(look())
