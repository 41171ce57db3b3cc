"""Schedules the health checks of all service endpoints, about once a second each.

An endpoint is a backend of a load-balanced port (`weave service`). The agent's state machine (`core/replica.py`)
requests the checks with `CheckEndpoints`. Changes are reported back as `EndpointsChecked`, together with the ports that
local programs listen on, and the routes that overlap the named networks of services.

A single failure may be transient, so a failed check is retried quickly and an endpoint is marked down only after two
consecutive failures, which takes at most 2.8 s. It is marked up again after two consecutive successes, a second apart.
The checks are spread evenly over the second; a timer runs those that are due every `STEP_S`.
"""

import asyncio
import concurrent.futures
import functools
import heapq
import math
import threading
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from adapters.agent.health_checks.port_watcher import PortWatcher
from adapters.agent.health_checks.probes import CHECKS_DIRECTORY, TcpChecks, run_check_program
from adapters.agent.health_checks.resolver import Resolved, is_address, resolve
from adapters.agent.part import AgentPart
from adapters.shared.host_network import Place, PortsInUse, overlap
from adapters.shared.jobs import keep_running, report_failure
from core.effects import CheckEndpoints, Effect
from core.events import EndpointsChecked
from core.ordered_set import OrderedSet
from core.services.health_checks import NONE, TCP, Check, CheckResult

STEP_S = 0.025
UNEXPECTED = "the check failed unexpectedly; see the agent's log"
RESOLVE_S = 5.0
"""How often an endpoint's host name is resolved."""
THREADS_MAX = 16
"""The maximum number of threads for check programs and DNS lookups, which block. Further checks wait."""
CONSECUTIVE_RESULTS = 2
"""The number of consecutive results needed to change the state."""


@dataclass(frozen=True, slots=True)
class Pace:
    """The intervals and timeouts of checks."""

    interval_s: float = 1.0
    """Time between two checks of an endpoint."""
    again_s: float = 0.25
    """The interval after an unexpected failure."""
    timeout_s: float = 0.7
    """The connect timeout of a TCP check."""
    free_s: float = 30.0
    """How long a port stays reserved after a program stops listening, since the program may only be restarting."""
    routes_s: float = 10.0
    """Time between two comparisons of subnets with the host's routes."""


@dataclass(slots=True)
class _EndpointState:
    """One check of an endpoint and its state."""

    check: Check
    due_s: float
    addresses: dict[str, HealthState] = field(default_factory=dict)
    """The state of each address to which the endpoint's host name resolves."""
    resolve_s: float = 0.0
    """When the name is looked up next."""
    why: str = ""
    """Why there is no address."""
    reported: CheckResult | None = None
    """The result that was reported last."""

    def result(self) -> CheckResult | None:
        """Return the current result; None while the initial state of some address is still unknown."""
        if not self.addresses:
            return CheckResult(self.check, (), self.why) if self.why else None
        if self.reported is None and any(state.is_healthy is None for state in self.addresses.values()):
            return None
        healthy = tuple(sorted(address for address, state in self.addresses.items() if state.is_healthy))
        reasons = (
            state.why if address == self.check.host else f"{address}: {state.why}"
            for address, state in sorted(self.addresses.items())
        )
        return CheckResult(self.check, healthy, "" if healthy else "; ".join(reasons))


class Checker(AgentPart):
    """Runs all checks. Used on the asyncio thread; programs and name lookups run on threads of their own."""

    def __init__(
        self,
        report: Callable[[EndpointsChecked], None],
        *,
        pace: Pace | None = None,
        programs: Path = CHECKS_DIRECTORY,
        resolve: Callable[[str], Resolved] = resolve,
        overlap: Callable[[str], str] = overlap,
    ) -> None:
        self._overlap = overlap
        self._report = report
        self._pace = pace or Pace()
        self._programs = programs
        self._resolve = resolve
        self._asyncio = asyncio.get_running_loop()
        self._tcp_checks = TcpChecks(self._pace.timeout_s)
        self._endpoints: dict[Check, _EndpointState] = {}
        self._due: list[tuple[float, Check]] = []
        self._changed: OrderedSet[Check] = OrderedSet()
        self._port_watcher = PortWatcher(interval_s=self._pace.interval_s, free_s=self._pace.free_s)
        self._reported_ports: tuple[PortsInUse, tuple[Place, ...]] | None = None
        """None if nothing was reported since the last request."""
        self._subnets: tuple[str, ...] = ()
        self._routes: tuple[tuple[str, str], ...] = ()
        self._routes_s = 0.0
        """When the routes are read next."""
        self._have_routes_changed = False
        self._threads = 0
        self._steps: asyncio.Task[None] | None = None

    def effects(self) -> Mapping[type[Effect], Callable[[Any], None]]:
        """Handle `CheckEndpoints`."""
        return {CheckEndpoints: self.check}

    def check(self, effect: CheckEndpoints) -> None:
        """Replace the set of checks and ports. Checks that are in the old set, too, keep their state."""
        now_s = self._asyncio.time()
        added = [check for check in effect.checks if check not in self._endpoints]
        endpoints = {check: self._endpoints.get(check) for check in effect.checks}
        gap_s = self._pace.interval_s / max(1, len(added))
        new = {check: _EndpointState(check, now_s + index * gap_s) for index, check in enumerate(added)}
        self._endpoints = {check: endpoint or new[check] for check, endpoint in endpoints.items()}
        self._due = [(endpoint.due_s, check) for check, endpoint in self._endpoints.items()]
        heapq.heapify(self._due)
        self._port_watcher.watch(effect.ports, effect.places)
        self._reported_ports = None
        if effect.subnets != self._subnets:
            self._subnets, self._routes, self._routes_s = effect.subnets, (), now_s
        if self._steps is not None:
            self._steps.cancel()
        self._steps = asyncio.create_task(keep_running("checking the services' ports", self._run_steps))

    async def close(self, *, is_final: bool = False) -> None:
        """Stop all checks."""
        if self._steps is not None:
            self._steps.cancel()
        self._port_watcher.close()
        self._tcp_checks.close()

    async def _run_steps(self) -> None:
        self._run_step()
        while self._endpoints or self._port_watcher.ports or self._port_watcher.places or self._subnets:
            await asyncio.sleep(STEP_S)
            self._run_step()

    def _run_step(self) -> None:
        """Run the checks that are due, and report changes."""
        now_s = self._asyncio.time()
        self._tcp_checks.expire()
        while self._due and self._due[0][0] <= now_s:
            due_s, check = heapq.heappop(self._due)
            endpoint = self._endpoints.get(check)
            if endpoint is not None and endpoint.due_s == due_s:
                self._schedule(endpoint, now_s + self._pace.interval_s)
                try:
                    self._run_check(endpoint, now_s)
                except Exception as error:
                    # The other endpoints are still checked.
                    report_failure("a health check", error, self._pace.interval_s)
        if self._subnets and self._routes_s <= now_s:
            self._read_routes()
        self._report_changes()

    def _read_routes(self) -> None:
        """Compare the subnets with the host's routes. That runs on a thread, because a router may have a million."""
        subnets = self._subnets

        def compare() -> tuple[tuple[str, str], ...]:
            return tuple((subnet, self._overlap(subnet)) for subnet in subnets)

        def on_compared(routes: tuple[tuple[str, str], ...]) -> None:
            if subnets is self._subnets:
                self._have_routes_changed |= routes != self._routes
                self._routes, self._routes_s = routes, self._asyncio.time() + self._pace.routes_s

        if self._in_thread(compare, on_compared, self._routes):
            self._routes_s = math.inf

    def _schedule(self, endpoint: _EndpointState, due_s: float) -> None:
        endpoint.due_s = due_s
        heapq.heappush(self._due, (due_s, endpoint.check))

    def _run_check(self, endpoint: _EndpointState, now_s: float) -> None:
        host = endpoint.check.host
        if endpoint.resolve_s <= now_s:
            on_lookup, failed = functools.partial(self._on_lookup, endpoint), Resolved((), UNEXPECTED, is_certain=False)
            if is_address(host):
                self._set_addresses(endpoint, self._resolve(host))
                endpoint.resolve_s = math.inf
            elif self._in_thread(lambda: self._resolve(host), on_lookup, failed):
                endpoint.resolve_s = math.inf
            else:
                self._schedule(endpoint, now_s + self._pace.again_s)
        self._check_addresses(endpoint)

    def _on_lookup(self, endpoint: _EndpointState, resolved: Resolved) -> None:
        """Handle the result of a name lookup; check new addresses at once."""
        endpoint.resolve_s = self._asyncio.time() + RESOLVE_S
        self._set_addresses(endpoint, resolved)
        if any(state.is_healthy is None for state in endpoint.addresses.values()):
            self._check_addresses(endpoint)

    def _set_addresses(self, endpoint: _EndpointState, resolved: Resolved) -> None:
        if resolved.is_certain or not endpoint.addresses:
            endpoint.addresses = {
                address: endpoint.addresses.get(address) or HealthState() for address in resolved.addresses
            }
            endpoint.why = resolved.why
            self._changed.add(endpoint.check)

    def _check_addresses(self, endpoint: _EndpointState) -> None:
        """Start a check of each address, unless one is running there."""
        port, how = endpoint.check.port, endpoint.check.how
        for address, state in endpoint.addresses.items():
            on_result = functools.partial(self._on_result, endpoint, state)
            if state.is_busy:
                continue
            if how == NONE:
                on_result("")
                continue
            if how == TCP:
                state.is_busy = self._tcp_checks.start(address, port, on_result)
            else:
                program = functools.partial(run_check_program, self._programs, how, address, port)
                state.is_busy = self._in_thread(program, on_result, UNEXPECTED)
            if not state.is_busy:
                self._schedule(endpoint, self._asyncio.time() + self._pace.again_s)

    def _on_result(self, endpoint: _EndpointState, state: HealthState, why: str) -> None:
        state.is_busy = False
        state.record_result(why)
        self._changed.add(endpoint.check)
        if why and state.contradictions:
            self._schedule(endpoint, self._asyncio.time() + self._pace.again_s)

    def _report_changes(self) -> None:
        """Report results and ports that have changed since the last report."""
        ports, places = self._port_watcher.in_use, self._port_watcher.taken_places
        if ports is None:
            # A report would declare the new ports free.
            return
        results = []
        for endpoint in filter(None, map(self._endpoints.get, self._changed)):
            result = endpoint.result()
            if result is not None and result != endpoint.reported:
                endpoint.reported = result
                results.append(result)
        self._changed.clear()
        if results or (ports, places) != self._reported_ports or self._have_routes_changed:
            self._reported_ports, self._have_routes_changed = (ports, places), False
            self._report(
                EndpointsChecked(tuple(results), ports.beyond_loopback, ports.on_loopback, self._routes, places)
            )

    def _in_thread[T](self, work: Callable[[], T], done: Callable[[T], None], failed: T) -> bool:
        """Run `work` on a thread, then `done` on the asyncio thread; return False if the thread limit is reached.

        `done` gets the result, or `failed` after an exception.

        A thread may hang, for example in a DNS lookup. These are daemon threads, because a hung thread of a pool would
        keep the agent from exiting.
        """
        if self._threads >= THREADS_MAX:
            return False
        future: concurrent.futures.Future[T] = concurrent.futures.Future()

        def end() -> None:
            self._threads -= 1
            try:
                result = future.result()
            except Exception as error:
                report_failure("a health check", error, RESOLVE_S)
                result = failed
            done(result)

        def run() -> None:
            try:
                future.set_result(work())
            except Exception as error:
                future.set_exception(error)
            if not self._asyncio.is_closed():
                self._asyncio.call_soon_threadsafe(end)

        threading.Thread(target=run, name="checks", daemon=True).start()
        self._threads += 1
        return True


@dataclass(slots=True)
class HealthState:
    """The state of one address."""

    is_healthy: bool | None = None
    """Whether the address is healthy; None until that is known."""
    contradictions: int = 0
    """The number of consecutive results that contradict `is_healthy`."""
    why: str = ""
    """The reason of the last failure."""
    is_busy: bool = False
    """A check is running."""

    def record_result(self, why: str) -> None:
        """Record the result of a check: the reason for failure, or an empty string for success."""
        is_success = not why
        self.contradictions = 0 if is_success == self.is_healthy else self.contradictions + 1
        if self.contradictions >= CONSECUTIVE_RESULTS or (is_success and self.is_healthy is None):
            self.is_healthy, self.contradictions = is_success, 0
        self.why = why or self.why
