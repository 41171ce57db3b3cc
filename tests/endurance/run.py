"""Keeps a site busy for some minutes, prints its figures, and returns what went wrong."""

import socket
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path

from tests.endurance import report, workload
from tests.endurance.activity import Activity, Kind, repeating
from tests.endurance.connections import exchange
from tests.endurance.growth import Sample, series_of
from tests.endurance.samples import Sampler, find_processes
from tests.endurance.site import HOSTS, Site, running_site
from tests.support.waiting import eventually

MINUTES_MIN = 2
"""A shorter run has too few samples."""
SAMPLE_S = 10
"""The period of the slowest activities, so that every interval has the same work."""
PROGRESS_EVERY = 30
"""In samples."""
SHORT_RUN_MINUTES, SHORT_AGEING_S = 15, 20
"""In a shorter run, the bridges forget an address after this time instead of five minutes."""
Ends = tuple[socket.socket, socket.socket]


def endure(program: Path, minutes: float, directory: Path, chart: Path, *, is_encrypted: bool) -> list[str]:
    """Run the `weave` command at `program`, and leave the logs in `directory`. Raises: AssertionError, OSError."""
    with running_site(program, directory, is_encrypted=is_encrypted) as site, ExitStack() as stack:
        if minutes < SHORT_RUN_MINUTES:
            for host in site.hosts.values():
                host.machine(*f"ip link set weave type bridge ageing_time {SHORT_AGEING_S * 100}".split())
        activities, idle = _prepare(site, stack)
        sampler = Sampler(find_processes(site), activities)
        with repeating(activities):
            samples = list(_sample(sampler, minutes))
            problems = list(_broken(idle))
        series = list(series_of(samples))
        chart.write_text(report.chart(series))
        connections = site.weave(HOSTS[0], "status", "connections")
        print(connections, *report.table(series), *report.rates(samples[-1]), sep="\n")
        if not is_encrypted and "fastdp" not in connections:
            problems.append("no connection uses the fast datapath")
        problems += (f"{it.subject}: {it.quantity.name} is not level" for it in series if not it.is_level)
        return [*problems, *_failures(activities), *_tracebacks(site)]


def _prepare(site: Site, stack: ExitStack) -> tuple[list[Activity], dict[str, Ends]]:
    """Wait until everything works. Return the activities, and idle connections, whose first end will speak first."""
    routes = list(workload.routes(site, stack))
    activities = [Activity(name, Kind.CONNECTION, per_s, route.request) for name, route, per_s in routes]
    activities += workload.lookups(site)
    for activity in activities:
        eventually(lambda: _works(activity), activity.name)  # noqa: B023
    idle = {}
    for name, route, _ in routes:
        idle[f"{name}, client first"] = stack.enter_context(route.connection())
        idle[f"{name}, server first"] = stack.enter_context(route.connection())[::-1]
    return [*activities, *workload.background(site, stack)], idle


def _works(activity: Activity) -> bool:
    try:
        activity.work()
    except OSError, AssertionError:
        return False
    return True


def _sample(sampler: Sampler, minutes: float) -> Iterator[Sample]:
    started_s = time.monotonic()
    for number in range(round(minutes * 60 / SAMPLE_S) + 1):
        time.sleep(max(0, started_s + number * SAMPLE_S - time.monotonic()))
        minute = (time.monotonic() - started_s) / 60
        if number % PROGRESS_EVERY == 0:
            print(f"{time.strftime('%T')} minute {minute:.0f}", *_failures(sampler.activities), sep="\n", flush=True)
        yield sampler.take(minute)


def _broken(idle: Mapping[str, Ends]) -> Iterator[str]:
    for name, ends in idle.items():
        try:
            exchange(*ends)
        except OSError as error:
            yield f"an idle connection is broken ({name}): {error!r}"


def _failures(activities: Sequence[Activity]) -> Iterator[str]:
    for activity in activities:
        if activity.failure_count:
            heading = f"{activity.name}: {activity.failure_count} of {activity.count} failed, first:"
            yield "\n  ".join((heading, *activity.failures))


def _tracebacks(site: Site) -> Iterator[str]:
    for host in site.hosts.values():
        _, marker, rest = host.log().partition("Traceback")
        if marker:
            yield f"{host.name} logged a traceback:\n{marker}{rest[:3000]}"
