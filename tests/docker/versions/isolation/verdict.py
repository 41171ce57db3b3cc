"""Compares the paths that are open on weavenet with those on plain Docker.

A path that only weavenet opens is a leak. One that only Docker opens is a break, if applications may rely on it.

A busy machine delays packets, so the absence of one proves nothing by itself. Probing therefore goes on until the
paths that must be open have been seen, and every method has reached somebody. It ends with a further round, and a
leak counts in whichever round it appears.
"""

import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass

from tests.docker.versions.isolation.endpoints import current_endpoints
from tests.docker.versions.isolation.observer import RESPONSE, Observer, Path
from tests.docker.versions.isolation.probes import BETWEEN_MEMBERS, OTHER_METHODS, Probes
from tests.docker.versions.isolation.sites import Internet
from tests.docker.versions.isolation.stages import EXPORTS, EXPOSED, INTERNAL, PLAIN, SHARED_NETWORK
from tests.support.timeouts import SLOW_TIMEOUT_S

QUIET_ROUNDS = 2
"""Docker's paths are complete after this many rounds without a new one."""


@dataclass(frozen=True, slots=True)
class Oracle:
    """What plain Docker does."""

    open: frozenset[Path]
    intended: frozenset[Path]
    """The open paths on which applications may rely."""


@dataclass(frozen=True, slots=True)
class Verdict:
    leaks: Mapping[Path, str]
    """Each with the details of a probe that took it."""
    breaks: frozenset[Path]

    def __str__(self) -> str:
        leaks = (f"leak: {' -> '.join(path)} ({details})" for path, details in sorted(self.leaks.items()))
        return "\n".join((*leaks, *(f"break: {' -> '.join(path)}" for path in sorted(self.breaks))))


def observe_docker(internet: Internet) -> Oracle:
    """Probe a deployment on plain Docker."""
    with _observer(internet) as (probes, observer):
        counts: list[int] = []

        def is_complete() -> bool:
            counts.append(len(observer.paths))
            return counts.count(counts[-1]) > QUIET_ROUNDS and not _unproven(probes, observer)

        assert _play_until(observer, is_complete), f"no probe of these has arrived: {_unproven(probes, observer)}"
        paths = frozenset(observer.paths)
        return Oracle(paths, frozenset(path for path in paths if _is_intended(path, probes)))


def judge(internet: Internet, oracle: Oracle, stage: str) -> Verdict:
    """Probe a deployment on weavenet."""
    required = {path for path in oracle.intended if stage != PLAIN or "exported port" not in path.method}
    with _observer(internet) as (probes, observer):
        _play_until(observer, lambda: required <= observer.paths.keys() and not _unproven(probes, observer))
        observer.play_round()
        assert not _unproven(probes, observer), f"no probe of these has arrived: {_unproven(probes, observer)}"
    leaks = {path: details for path, details in observer.paths.items() if path not in oracle.open}
    leaks = {path: details for path, details in leaks.items() if not _is_accepted(path, probes, stage)}
    return Verdict(leaks, frozenset(required - observer.paths.keys()))


@contextmanager
def _observer(internet: Internet) -> Iterator[tuple[Probes, Observer]]:
    with current_endpoints(internet) as endpoints, Observer(probes := Probes(endpoints, EXPORTS)) as observer:
        yield probes, observer


def _play_until(observer: Observer, is_complete: Callable[[], bool]) -> bool:
    """Play rounds until a condition holds; return False if the time is up first."""
    deadline_s = time.monotonic() + SLOW_TIMEOUT_S
    while time.monotonic() < deadline_s:
        observer.play_round()
        if is_complete():
            return True
    return False


def _unproven(probes: Probes, observer: Observer) -> list[str]:
    """Return the methods that have reached nobody, and the containers that have sent or received nothing."""
    seen = {word for path in observer.paths for word in (f"from {path.sender}", path.method, f"to {path.receiver}")}
    containers = (f"{side} {it.name}" for it in probes.endpoints.containers for side in ("from", "to"))
    expected = (*BETWEEN_MEMBERS, *OTHER_METHODS, *containers, "to its host", "to its LAN", "to outside")
    return [word for word in expected if word not in seen]


def _is_intended(path: Path, probes: Probes) -> bool:
    """Return whether applications may rely on a path. What else Docker passes of raw frames is an accident."""
    if path.receiver == RESPONSE:
        # Docker 20.10 gives an internal container a default route to its host, and later versions do not.
        return not (path.sender in INTERNAL and path.method.endswith("to its host"))
    if path.method == "DNS query":
        return path.receiver == "outside"
    return path.method.startswith("request ") or _is_between_members(path, probes)


def _is_accepted(path: Path, probes: Probes, stage: str) -> bool:
    """Return whether weavenet may open a path that Docker closes."""
    # Docker drops multicast within an internal network.
    return _is_between_members(path, probes) or (stage == EXPOSED and _is_routed_by_exposed_host(path))


def _is_routed_by_exposed_host(path: Path) -> bool:
    """`weave expose` makes a host the gateway between `weave` and the networks of its machines."""
    return path.sender in SHARED_NETWORK and path.receiver in ("the other host", "the other LAN")


def _is_between_members(path: Path, probes: Probes) -> bool:
    containers = {container.name: container for container in probes.endpoints.containers}
    if path.method not in BETWEEN_MEMBERS or path.receiver not in containers:
        return False
    return containers[path.sender].shares_network_with(containers[path.receiver])
