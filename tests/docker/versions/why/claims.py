"""Compares what `weave why` and the report of `weave policy apply` claim with what packets did.

Each function yields a description of every disagreement.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from itertools import takewhile

from tests.docker.versions.why.connections import Connection
from tests.docker.versions.why.placements import FIXED_ADDRESS, SERVICES, WITH_UNKNOWN_MODE

Arrivals = Mapping[Connection, bool]
OPEN = ("allowed:", "not restricted:")
CLOSED = ("denied:", "unreachable:", "no route:")
CUTS, OPENS = "The file cuts:", "The file opens:"
UNRESTRICTED = re.compile(r"(incoming|outgoing) traffic of (\S+) ")


def wrong_verdicts(answers: Mapping[Connection, str], arrivals: Arrivals, file: str) -> Iterator[str]:
    """Check `weave why SOURCE TARGET:PORT` for connections that work without policies."""
    for connection, answer in answers.items():
        has_arrived = arrivals[connection]
        if not answer.startswith(OPEN if has_arrived else CLOSED) and not _is_fair_doubt(connection, answer, file):
            yield f"{connection.kind} {'arrives' if has_arrived else 'is dropped'}, but:\n{answer}"


def wrong_dependencies(answer: str, arrivals: Arrivals, file: str) -> Iterator[str]:
    """Check that `weave why PROJECT` names exactly the dependencies that are cut."""
    by_path = {connection.reported_as: has_arrived for connection, has_arrived in _compared(arrivals).items()}
    by_name = {service.name: service for service in SERVICES}
    for service in SERVICES:
        for needed in service.needs:
            title = f"{service.name} to {needed}"
            has_arrived = by_path[f"{service.container} to {by_name[needed].container}"]
            if "fixed" in title and FIXED_ADDRESS in file and re.search(f"not checked: .*{title}", answer):
                continue
            if has_arrived == (f"connections from {title} fail" in answer):
                yield f"{title} {'arrives' if has_arrived else 'is dropped'}, but 'weave why PROJECT' disagrees"


def wrong_changes(report: str, before: Arrivals, after: Arrivals) -> Iterator[str]:
    """Check each line about a cut or an opening, and that no change of a compared path is missing."""
    worked, works = _compared(before), _compared(after)
    for title, is_opened in ((CUTS, False), (OPENS, True)):
        lines = _section(report, title)
        changed = [connection for connection in works if works[connection] == is_opened != worked[connection]]
        for connection in changed:
            if not any(_names(line, connection) for line in lines):
                yield f"'{title}' omits {connection.reported_as}"
        for line in lines:
            if match := UNRESTRICTED.match(line):
                yield from _still_restricted(*match.groups(), after)
                continue
            probes = [connection for connection in works if _names(line, connection)]
            assert probes, f"no connection tests this line: {line}"
            # The probes need not be among "some" clients or addresses.
            if ", for some " not in line and any(works[probe] != is_opened for probe in probes):
                yield f"packets contradict '{title} {line}'"
            if line.endswith("on which it depends") and not any(probe in changed for probe in probes):
                # A container's name resolves to a shared bridge, also if that of its service resolves to the overlay.
                other_route = _by_container_name(probes[0].reported_as, after)
                if before[other_route] == is_opened or after[other_route] != is_opened:
                    yield f"nothing has changed, despite '{title} {line}'"


def unnamed_services(output: str, arrivals: Arrivals) -> Iterator[str]:
    """Check that `weave policy apply` names each service that stays open under a policy for its whole project."""
    containers = [it.client.name for it, has_arrived in arrivals.items() if has_arrived and it.kind == "internet"]
    assert containers, "no policy can close the services outside our networks"
    for container in containers:
        if f"cannot select {container} " not in output:
            yield f"{container} stays open, but is not named"


def _still_restricted(direction: str, container: str, arrivals: Arrivals) -> Iterator[str]:
    """Check a container's traffic with the external machine, which only its own policies can deny."""
    for connection, has_arrived in arrivals.items():
        if direction == "outgoing":
            is_meant = connection.kind in ("outside", "internet") and connection.client.name == container
        else:
            is_meant = connection.client.is_external and connection.reported_as.endswith(f" of {container}")
        if is_meant and not has_arrived:
            yield f"{direction} traffic of {container} is still restricted"


def _compared(arrivals: Arrivals) -> Arrivals:
    """Return the connections of external clients to ports and exports, and dependencies, which work on any port."""
    working = {connection.reported_as for connection, has_arrived in arrivals.items() if has_arrived}
    compared = {}
    for connection, has_arrived in arrivals.items():
        if connection.reported_as and connection.client.is_external:
            compared[connection] = has_arrived
        elif connection.reported_as and connection.kind == "service":
            compared[connection] = connection.reported_as in working
    return compared


def _by_container_name(dependency: str, arrivals: Arrivals) -> Connection:
    return next(it for it in arrivals if it.asked and f"{it.client.name} to {it.asked[0]}" == dependency)


def _section(report: str, title: str) -> list[str]:
    following = report.partition(f"{title}\n")[2].splitlines()
    return [line.strip() for line in takewhile(lambda line: line.startswith("  "), following)]


def _names(line: str, connection: Connection) -> bool:
    return line.startswith((f"{connection.reported_as} ", f"{connection.reported_as},"))


def _is_fair_doubt(connection: Connection, answer: str, file: str) -> bool:
    """Return whether the answer admits a doubt, about something that the agent cannot know."""
    if answer.startswith("unknown:"):
        depends_on_address = FIXED_ADDRESS in file and "addresses on local_fixed" in answer
        return depends_on_address or connection.client.name in WITH_UNKNOWN_MODE
    # Whether Docker has a userland proxy, and the routes of other hosts.
    return answer.startswith(OPEN) and "not all are allowed" in answer
