"""Records the address leases that this release stores, for compatibility tests between releases.

`python -m tests.unit.core.ipam.allocation.address_lives > tests/unit/core/ipam/allocation/address_lives-VERSION.json`

The 0.1.0 recording was made by running this file in a checkout of that version. One host allocates addresses for every
possible reason. Some of their containers exit, and the host then loses its disk, recovers its records from a neighbour,
and republishes them.
"""

import json

from core.events import ContainerGone
from core.facts.keys import attachment_key, peer_key
from core.facts.types import NAMES, AddressRecord, AttachmentRecord, PeerRecord, put
from core.types import Cidr
from tests.laws.ipam_cluster import Cluster, Host


def attach(host: Host, ident: str, *, is_recorded: bool) -> None:
    """Allocate an address as an attach does; without `is_recorded`, the agent dies before saving the attachment."""

    def on_allocated(result: tuple[Cidr, ...] | str) -> None:
        if is_recorded:
            record = AttachmentRecord("02:00:00:00:00:01", tuple(map(str, result)), f"/n/{ident}", False, "attach", 0)
            host.context.write(put(attachment_key(ident, "ethwe"), record))

    host.do(lambda: host.allocator.wait_for(f"attach/{ident}", ident, host.config.subnets, on_allocated))
    host.commit()


def lose_disk_and_adopt(host: Host) -> None:
    """Start a new incarnation, which adopts the previous one's facts from the neighbour."""

    def adopt() -> None:
        assert host.allocator.adopt()
        host.context.write(put(peer_key(), PeerRecord("h1", "0", 6783, host.incarnation - 1)))
        host.allocator.facts_changed()

    host.wipe()
    host.cluster.exchange()
    host.in_sync = True
    host.do(adopt)
    host.do(lambda: host.context.forget_superseded(host.name))
    host.cluster.exchange()


def exit_container(host: Host, *idents: str) -> None:
    """Report that these containers have exited."""
    for ident in idents:
        host.do(lambda ident=ident: host.allocator.container_gone(ContainerGone(ident)))  # type: ignore[misc]
    host.cluster.exchange()


def run_incarnations() -> tuple[Host, list[list[list[str]]]]:
    """Return the host and its stored leases, key and body in hex, in each of its incarnations."""
    host = Cluster(2, "10.32.0.0/26").hosts[0]
    host.cluster.settle()
    attach(host, "attached", is_recorded=True)
    attach(host, "unfinished", is_recorded=False)
    for ident in ("asked", "asked-ended", "asked-ends-later"):
        host.allocate(ident)
    for number, ident in enumerate(("claimed", "claimed-ended"), 10):
        host.claim(ident, f"10.32.0.{number}/26")
    exit_container(host, "asked-ended", "claimed-ended")
    incarnations = [stored_leases(host)]
    for _ in range(2):
        lose_disk_and_adopt(host)
        incarnations.append(stored_leases(host))
        exit_container(host, "asked-ends-later")
        incarnations.append(stored_leases(host))
    return host, incarnations


def stored_leases(host: Host) -> list[list[str]]:
    """Return the leases on the disk."""
    host.commit()
    stream = host.disk.stream(host.origin)
    assert stream is not None, "the host has written facts"
    facts = (fact for fact in stream.live() if fact.kind == NAMES[AddressRecord] and fact.body is not None)
    return sorted([fact.key, (fact.body or b"").hex()] for fact in facts)


if __name__ == "__main__":
    print(json.dumps(run_incarnations()[1], indent=0))
