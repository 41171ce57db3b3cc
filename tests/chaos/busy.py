"""Keeps the containers that no command touches busy with pings and lookups, and records what they lose."""

import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial

from tests.chaos.containers import PORT, Container
from tests.chaos.faults import Outage
from tests.chaos.hosts import EXTERNAL_NAME, Cluster
from tests.chaos.probes import DENIED_TIMEOUT_S, RESPONSE_TIMEOUT_S
from tests.docker.versions.docker_pair import EXTERNAL

INTERVAL_S = 0.25
Probe = tuple[str, Outage, Callable[[], None]]
"""A description, the outage that excuses a loss, and a function that raises OSError for a loss."""


@contextmanager
def keep_busy(cluster: Cluster, victim: str, allowed: Outage) -> Iterator[list[str]]:
    """Probe during the block. Afterwards, the list describes the losses that `allowed` does not excuse."""
    probes, done = list(_probes(cluster, victim)), threading.Event()
    errors: dict[str, list[str]] = {description: [] for description, _, _ in probes}
    losses: list[str] = []

    def repeat() -> list[Future[None]]:
        # Excused probes run too, and none waits for the previous one: steady traffic keeps stale state alive.
        attempts: list[Future[None]] = []
        while not done.wait(INTERVAL_S):
            attempts += (pool.submit(_attempt, probe, errors[description]) for description, _, probe in probes)
        return attempts

    with ThreadPoolExecutor(1 + len(probes) * int(RESPONSE_TIMEOUT_S / INTERVAL_S + 1)) as pool:
        repeating = pool.submit(repeat)
        try:
            yield losses
        finally:
            done.set()
        for attempt in repeating.result():
            attempt.result()
    for description, outage, _ in probes:
        if (lost := sorted(errors[description])) and not outage & allowed:
            losses.append(f"{description}: {len(lost)} failures, the first at {lost[0]}, the last at {lost[-1]}")


def _probes(cluster: Cluster, victim: str) -> Iterator[Probe]:
    busy = [container for container in cluster.containers() if container.is_busy]
    is_fastdp = all("established fastdp" in host.weave("status", "connections") for host in cluster.hosts.values())
    transport = Outage.FASTDP if is_fastdp else Outage.SLEEVE
    for client in busy:
        names, others = (Outage.NAMES, Outage.OTHER_NAMES) if client.host == victim else (Outage.RECORDS, Outage.NONE)
        yield f"{client.name} looks up {EXTERNAL_NAME}", others, partial(_look_up, client, EXTERNAL_NAME, EXTERNAL)
        for target in busy:
            (address,) = target.namespace.overlay_addresses()
            if "policy" in cluster.features and client.role == target.role == "db" and target is not client:
                yield f"{client.name} is denied by {target.name}", Outage.POLICY, partial(_be_denied, client, address)
            # The containers of one attachment have different roles, so the policy allows their pings.
            if target.attachment != client.attachment:
                continue
            outage = others if target is client else names
            yield f"{client.name} looks up {target.name}", outage, partial(_look_up, client, target.name, address)
            if target is not client:
                yield f"{client.name} pings {target.name}", transport, partial(client.namespace.ping, address)


def _look_up(client: Container, name: str, address: str) -> None:
    if (addresses := client.namespace.resolve(name)) != [address]:
        raise OSError(f"got {addresses}")


def _be_denied(client: Container, address: str) -> None:
    if client.namespace.connects(address, PORT, DENIED_TIMEOUT_S):
        raise OSError("connected")


def _attempt(probe: Callable[[], None], errors: list[str]) -> None:
    started = time.strftime("%T")
    try:
        probe()
    except OSError as error:
        errors.append(f"{started} ({error})")
