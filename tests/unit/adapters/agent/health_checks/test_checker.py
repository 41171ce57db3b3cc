"""Health checks of endpoints that appear, fail and recover: which changes are reported, and when."""

import asyncio
import contextlib
import math
import socket
import threading
from collections.abc import AsyncIterator, Callable
from dataclasses import replace
from pathlib import Path
from unittest.mock import patch

import pytest

from adapters.agent.health_checks.checker import Checker, HealthState, Pace
from adapters.agent.health_checks.resolver import Resolved
from adapters.shared.host_network import PortsInUse
from core.effects import CheckEndpoints
from core.events import EndpointsChecked
from core.services.health_checks import Check, CheckResult
from tests.support.timeouts import TIMEOUT_S

LOOPBACK = "127.0.0.1"
PACE = Pace(interval_s=0.05, again_s=0.01, timeout_s=0.2, free_s=0.0)


class CheckerHarness:
    """A checker and the events that it has reported."""

    def __init__(self, programs: Path, names: dict[str, Resolved], pace: Pace) -> None:
        self.names = names
        self.events: list[EndpointsChecked] = []
        self.checker = Checker(
            self.events.append, pace=pace, programs=programs, resolve=lambda host: names.get(host, Resolved((host,)))
        )

    def results(self) -> list[CheckResult]:
        return [result for event in self.events for result in event.results]

    async def until(self, condition: Callable[[], object]) -> None:
        async with asyncio.timeout(TIMEOUT_S):
            while not condition():
                await asyncio.sleep(0.005)


@contextlib.asynccontextmanager
async def running_checker(
    programs: Path = Path("/nowhere"), pace: Pace = PACE, **names: Resolved
) -> AsyncIterator[CheckerHarness]:
    harness = CheckerHarness(programs, names, pace)
    try:
        yield harness
    finally:
        await harness.checker.close()


def listener(port: int = 0, address: str = LOOPBACK) -> socket.socket:
    return socket.create_server((address, port), backlog=64)


def port_of(server: socket.socket) -> int:
    return int(server.getsockname()[1])


def test_tcp_check_reports_failure_and_recovery_without_reaching_accept() -> None:
    async def scenario() -> None:
        async with running_checker() as harness:
            with listener() as server:
                server.setblocking(False)
                check = Check(LOOPBACK, port_of(server), "tcp")
                harness.checker.check(CheckEndpoints((check,), ()))
                await harness.until(harness.results)
                with contextlib.suppress(BlockingIOError):
                    raise AssertionError(f"the check reached accept(): {server.accept()}")
            healthy = CheckResult(check, (LOOPBACK,), "")
            unhealthy = CheckResult(check, (), "connection refused")
            await harness.until(lambda: harness.results() == [healthy, unhealthy])
            with listener(check.port):
                await harness.until(lambda: harness.results() == [healthy, unhealthy, healthy])

    asyncio.run(scenario())


@pytest.mark.parametrize(
    ("outcomes", "verdicts"),
    [
        ("+-+-+--+-+--++", "++++++-------+"),
        ("-+", "?+"),
        ("--++", "?--+"),
    ],
)
def test_health_state_needs_consecutive_results_except_for_the_first_success(outcomes: str, verdicts: str) -> None:
    state, actual = HealthState(), ""
    for outcome in outcomes:
        state.record_result("" if outcome == "+" else "no answer")
        actual += {None: "?", True: "+", False: "-"}[state.is_healthy]
    assert actual == verdicts


def test_check_timeout_is_a_failure_and_does_not_delay_other_checks() -> None:
    async def scenario() -> None:
        with listener() as unresponsive, listener() as server, contextlib.ExitStack() as stack:
            # Fill the accept queue, so that the kernel drops further SYNs.
            unresponsive.listen(0)
            for _ in range(3):
                client = stack.enter_context(socket.socket())
                client.setblocking(False)
                client.connect_ex((LOOPBACK, port_of(unresponsive)))
            async with running_checker() as harness:
                silent, healthy = (Check(LOOPBACK, port_of(sock), "tcp") for sock in (unresponsive, server))
                harness.checker.check(CheckEndpoints(tuple(sorted((silent, healthy))), ()))
                await harness.until(lambda: len(harness.results()) == 2)
                expected = [CheckResult(healthy, (LOOPBACK,), ""), CheckResult(silent, (), "no answer")]
                assert harness.results() == expected

    asyncio.run(scenario())


def test_hostname_check_reports_only_healthy_addresses_or_the_dns_error() -> None:
    async def scenario() -> None:
        with listener() as server:
            async with running_checker(db=Resolved((LOOPBACK, "127.0.0.2"))) as harness:
                check, nobody = Check("db", port_of(server), "tcp"), Check("nobody", 1, "none")
                harness.names["nobody"] = Resolved((), "cannot resolve nobody")
                harness.checker.check(CheckEndpoints((check, nobody), ()))
                await harness.until(lambda: len(harness.results()) == 2)
                expected = [CheckResult(check, (LOOPBACK,), ""), CheckResult(nobody, (), "cannot resolve nobody")]
                assert sorted(harness.results(), key=lambda result: result.check) == expected

    asyncio.run(scenario())


def test_check_type_none_reports_all_resolved_addresses_as_healthy() -> None:
    async def scenario() -> None:
        async with running_checker(db=Resolved(("192.0.2.7", "192.0.2.8"))) as harness:
            harness.checker.check(CheckEndpoints((Check("db", 53, "none"),), ()))
            await harness.until(harness.results)
            assert harness.results() == [CheckResult(Check("db", 53, "none"), ("192.0.2.7", "192.0.2.8"), "")]

    asyncio.run(scenario())


def test_check_script_runs_only_if_valid_and_its_exit_status_decides(tmp_path: Path) -> None:
    program, evil = tmp_path / "is-odd", tmp_path / "evil"
    program.write_text('#!/bin/sh\n[ "$1" = 192.0.2.7 ] && exit $(( ($2 + 1) % 2 ))\n')
    program.chmod(0o755)
    evil.write_text(f"#!/bin/sh\ntouch {tmp_path}/done\n")
    evil.chmod(0o777)

    async def scenario() -> None:
        async with running_checker(tmp_path) as harness:
            odd, even = (Check("192.0.2.7", port, "is-odd") for port in (7, 8))
            bad = [Check("192.0.2.7", 7, check_type) for check_type in ("../evil", "evil", "missing")]
            harness.checker.check(CheckEndpoints(tuple(sorted((odd, even, *bad))), ()))
            await harness.until(lambda: len(harness.results()) == 5)
            results_by_check = {result.check: result for result in harness.results()}
            assert results_by_check[odd].addresses == ("192.0.2.7",)
            assert results_by_check[even].why == "is-odd exited with status 1"
            assert "'../evil' is not a valid program name" in results_by_check[bad[0]].why
            assert "evil: it must be owned by root" in results_by_check[bad[1]].why
            assert "no such file" in results_by_check[bad[2]].why

    asyncio.run(scenario())
    assert not (tmp_path / "done").exists()


def test_ports_in_use_are_reported_on_every_request_and_every_change() -> None:
    async def scenario() -> None:
        async with running_checker() as harness:
            with listener(address="0.0.0.0") as server, listener() as hidden:
                ports = tuple(sorted((("tcp", port_of(server)), ("tcp", port_of(hidden)), ("udp", port_of(server)))))
                for count in (1, 2):
                    harness.checker.check(CheckEndpoints((), ports))
                    await harness.until(lambda count=count: len(harness.events) == count)  # type: ignore[misc]
                busy = EndpointsChecked((), (("tcp", port_of(server)),), (("tcp", port_of(hidden)),))
                assert harness.events == [busy, busy], "a loopback-only listener causes no conflict"
            await harness.until(lambda: harness.events[-1] == EndpointsChecked((), ()))

    asyncio.run(scenario())


def test_closed_port_is_reported_as_free_only_after_a_grace_period() -> None:
    async def scenario() -> None:
        async with running_checker(pace=replace(PACE, free_s=3.0)) as harness:
            with listener(address="0.0.0.0") as server:
                port = ("tcp", port_of(server))
                harness.checker.check(CheckEndpoints((), (port,)))
                await harness.until(lambda: harness.events)
            harness.checker.check(CheckEndpoints((), (port,)))
            await harness.until(lambda: len(harness.events) == 3)
            assert harness.events == [EndpointsChecked((), in_use) for in_use in ((port,), (port,), ())]

    asyncio.run(scenario())


def test_grace_period_of_a_port_continues_when_another_export_is_removed() -> None:
    async def scenario() -> None:
        async with running_checker(pace=replace(PACE, free_s=math.inf)) as harness:
            with listener(address="0.0.0.0") as server, listener(address="0.0.0.0") as other:
                kept, removed = ("tcp", port_of(server)), ("tcp", port_of(other))
                harness.checker.check(CheckEndpoints((), (kept, removed)))
                await harness.until(lambda: EndpointsChecked((), tuple(sorted((kept, removed)))) in harness.events)
            harness.events.clear()
            harness.checker.check(CheckEndpoints((), (kept,)))
            await harness.until(lambda: harness.events)
            assert harness.events == [EndpointsChecked((), (kept,))]

    asyncio.run(scenario())


def test_sockets_are_read_off_the_event_loop_and_a_new_port_is_not_reported_before_that() -> None:
    may_return, readers = threading.Event(), []

    def slowly(ports: tuple[tuple[str, int], ...]) -> PortsInUse:
        readers.append(threading.current_thread())
        assert may_return.wait(TIMEOUT_S)
        return PortsInUse(ports)

    async def scenario() -> None:
        check, ports = Check(LOOPBACK, 80, "none"), (("tcp", 22),)
        async with running_checker() as harness:
            harness.checker.check(CheckEndpoints((check,), ports))
            await harness.until(lambda: readers)
            assert harness.events == []
            may_return.set()
            await harness.until(lambda: harness.events and len(readers) > 2)
            assert harness.events == [EndpointsChecked((CheckResult(check, (LOOPBACK,), ""),), ports)]

    with patch("adapters.agent.health_checks.port_watcher.listening_on", slowly):
        asyncio.run(scenario())
    assert threading.current_thread() not in readers


def test_removed_check_is_no_longer_run() -> None:
    async def scenario() -> None:
        async with running_checker() as harness:
            with listener() as server, listener() as other:
                removed, check = (Check(LOOPBACK, port_of(sock), "tcp") for sock in (server, other))
                harness.checker.check(CheckEndpoints((removed,), ()))
                await harness.until(harness.results)
                harness.checker.check(CheckEndpoints((check,), ()))
                await harness.until(lambda: len(harness.results()) == 2)
            await harness.until(lambda: len(harness.results()) == 3)
            assert [result.check for result in harness.results()] == [removed, check, check]

    asyncio.run(scenario())


def test_check_that_fails_unexpectedly_does_not_stop_the_others() -> None:
    def resolve(host: str) -> Resolved:
        return {LOOPBACK: Resolved((host,))}[host]

    async def test() -> None:
        harness = CheckerHarness(Path("/nowhere"), {}, PACE)
        harness.checker = Checker(harness.events.append, pace=PACE, resolve=resolve)
        with listener() as server:
            checks = tuple(Check(host, port_of(server), "tcp") for host in ("127.0.0.2", "odd", LOOPBACK))
            harness.checker.check(CheckEndpoints(checks, ()))
            await harness.until(lambda: len(harness.results()) == 2)
        await harness.checker.close()
        results = {result.check.host: result for result in harness.results()}
        assert results[LOOPBACK] == CheckResult(checks[2], (LOOPBACK,), "")
        assert "unexpectedly" in results["odd"].why

    asyncio.run(test())


def test_overlapping_route_is_reported_when_it_appears_and_when_it_is_gone() -> None:
    subnet, routes = "10.61.220.0/22", [""]

    async def scenario() -> None:
        harness = CheckerHarness(Path("/nowhere"), {}, PACE)
        checker = Checker(harness.events.append, pace=replace(PACE, routes_s=0.01), overlap=lambda _: routes[-1])
        checker.check(CheckEndpoints((), (), (subnet,)))
        for route in ("", "10.61.0.0/16", ""):
            routes.append(route)
            await harness.until(lambda: harness.events and harness.events[-1].routes == ((subnet, routes[-1]),))
        await checker.close()

    asyncio.run(scenario())
