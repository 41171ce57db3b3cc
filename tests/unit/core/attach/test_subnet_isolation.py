"""Tests tracking of the subnets in use, for subnet isolation, as hosts and containers come and go."""

import random

from core.attach.subnet_isolation import SubnetIsolation
from core.config import Config
from core.context import Context
from core.events import AttachRequested
from core.facts.index import FactIndex
from core.facts.keys import attachment_key
from core.facts.types import AttachmentRecord, gone, put
from core.ipam.address_range import Universe
from core.kernel.plan import AttachmentId
from core.kernel.subnets import IsolatedSubnet, Membership, membership
from core.types import PeerName, subnet_of
from crdt.fact import Change, Fact, Origin
from crdt.store import Store
from tests.unit.core.busy_host import BusyHost
from tests.unit.core.playbook import LOW

ME, OTHER = Origin("02:00:00:00:00:01", 1), Origin("02:00:00:00:00:02", 1)
RED, GREEN = "10.2.1.0/24", "10.2.2.0/24"


class Kernel:
    """Counts requests to reconcile the kernel."""

    observed = None
    changes = 0

    def dirty(self, *owners: AttachmentId, is_awaited: bool = False) -> None:
        self.changes += 1


def needs_update(isolation: SubnetIsolation) -> bool:
    """Process changed facts, and return whether the kernel needs an update."""
    isolation._context.kernel = kernel = Kernel()
    isolation.facts_changed()
    return kernel.changes > 0


def subnets(isolation: SubnetIsolation) -> tuple[str, ...]:
    return tuple(item.subnet for item in isolation.desired_objects())


def context() -> Context:
    return Context(Config(peer=PeerName(ME.peer), nickname="a"), Store(), FactIndex(ME), random.Random(0))


def attached(container: str, *addresses: str) -> Change:
    return put(attachment_key(container, "ethwe"), AttachmentRecord("", addresses, "/n", True, "attach", 0))


def publish(ctx: Context, origin: Origin, change: Change) -> None:
    ctx.facts.absorb(origin, (Fact(1, change.key, change.kind, change.body),))


def test_subnet_is_isolated_while_any_container_on_any_host_uses_it() -> None:
    ctx = context()
    publish(ctx, OTHER, attached("web", "10.2.1.1/24", "10.2.1.2/24"))
    isolation = SubnetIsolation(ctx)
    assert needs_update(isolation)
    assert subnets(isolation) == (RED,)
    publish(ctx, ME, attached("db", "10.2.1.3/24", "10.2.2.3/24"))
    assert needs_update(isolation)
    assert subnets(isolation) == (RED, GREEN)
    publish(ctx, OTHER, gone(attachment_key("web", "ethwe"), AttachmentRecord))
    assert not needs_update(isolation), "another container still uses the subnet"
    publish(ctx, ME, attached("db", "10.2.2.3/24"))
    assert needs_update(isolation)
    assert subnets(isolation) == (GREEN,)


def test_subnet_used_only_by_a_forgotten_peer_is_no_longer_isolated() -> None:
    ctx = context()
    isolation = SubnetIsolation(ctx)
    publish(ctx, OTHER, attached("web", "10.2.1.1/24"))
    assert needs_update(isolation)
    ctx.facts.forget(PeerName(OTHER.peer))
    assert needs_update(isolation)
    assert subnets(isolation) == ()


def test_only_membership_of_the_default_subnet_is_open_to_other_addresses() -> None:
    config = Config(peer=PeerName(ME.peer), nickname="a", universe=Universe((subnet_of("10.32.0.0/12"),)))
    assert membership(config, ("10.32.0.1/12", "10.2.1.1/24")) == Membership(("10.32.0.0/12", RED), is_open=True)
    assert membership(config, ("10.32.0.1/24", "10.32.0.9/24")) == Membership(("10.32.0.0/24",))


def test_zero_length_prefix_is_rejected_locally_and_ignored_from_peers() -> None:
    host = BusyHost()
    response = host.send_request(
        lambda request: AttachRequested(request, "c9", "ethwe", "/run/netns/c9", ("10.32.0.9/0",), True)
    )
    assert "matches every address" in response
    record = AttachmentRecord("02:00:00:00:00:33", ("10.32.0.9/0", "fd00::9/0"), "/run/netns/c9", True, "attach", 1)
    host.hears(Origin(LOW, 1), [put(attachment_key("c9", "ethwe"), record)])
    isolated = [item.subnet for item in host.kernel.observe() if isinstance(item, IsolatedSubnet)]
    assert isolated == ["10.32.0.0/24"], "isolating /0 would block external traffic on every host"
