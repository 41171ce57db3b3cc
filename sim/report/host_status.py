"""Summarizes the current state of every simulated host in a few lines, like `weave status` for a whole cluster."""

from collections.abc import Iterator

from core.ipam.address_range import amount
from core.replica import Replica
from core.views.status import Status
from core.wording.lists import first_items
from sim.world.host import Host
from sim.world.world import World

SHOWN_MAX = 8
"""Number of items that a list shows. The rest are only counted."""
DIGEST_SIZE = 8
"""Number of characters of a digest that are shown, enough to see whether two hosts agree."""


def summary(world: World) -> Iterator[str]:
    """Yield the status lines of all hosts."""
    for host in world.hosts:
        yield f"{host.name}  {host.config.peer}  {_life(host)}"
        replica = host.replica
        if isinstance(replica, Replica):
            yield from _status(replica.describe(host.clock.at(world.now_us)))
        if host.disk.is_full:
            yield "    disk: full"
        objects = host.kernel.observe()
        if objects:
            yield f"    kernel: {len(objects)} managed objects"


def _life(host: Host) -> str:
    if host.replica is not None:
        return f"up, process {host.life}"
    return "powered off" if host.is_powered_off else "down"


def _status(status: Status) -> Iterator[str]:
    digest, own = status.digest[:DIGEST_SIZE], f"own incarnation {status.incarnation}"
    sync = "in sync" if status.mesh.in_sync else "catching up"
    yield f"    facts: {status.facts} of {status.origins} incarnations, digest {digest}, {sync}; {own}"
    links = sorted(f"{line.nickname or line.address} {line.state}" for line in status.mesh.connections)
    yield f"    links: {_list(links)}"
    unreachable = [peer.nickname or peer.peer for peer in status.mesh.peers if not peer.is_reachable]
    if unreachable:
        yield f"    unreachable: {_list(unreachable)}"
    ipam = status.ipam
    if ipam is not None:
        owners = [f"{owner.nickname or owner.peer} {amount(owner.addresses)}" for owner in ipam.owners]
        yield f"    addresses: {ipam.state}; owners: {_list(owners)}"
        held = [f"{ident} {' '.join(str(cidr) for cidr in cidrs)}" for ident, cidrs in ipam.held]
        yield f"    allocated here: {_list(held)}"
        if ipam.pending:
            yield f"    waiting: {_list([f'{wait.ident} ({wait.why})' for wait in ipam.pending])}"
    down = [f"{item.container} ({item.waits_for})" for item in status.attachments if not item.is_up]
    if down:
        yield f"    not up: {_list(down)}"
    faults = [f"{fault.what}: {fault.why}" for fault in status.kernel]
    if faults:
        yield f"    kernel errors: {_list(faults)}"
    for alarm in status.alarms:
        yield f"    ALARM: {alarm}"


def _list(items: list[str]) -> str:
    return ", ".join(first_items(items, SHOWN_MAX)) or "none"
