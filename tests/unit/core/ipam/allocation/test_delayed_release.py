"""Tests that addresses left by exited containers or agents stay reserved for a while, and are then released."""

from dataclasses import replace

import pytest

from core.config import SeedMode
from core.events import ContainerGone, FreeIdle, Lookup, SetDockerState
from core.facts.keys import attachment_key
from core.facts.types import AddressRecord, AttachmentRecord, gone, put
from core.ipam.address_range import universe_of
from core.ipam.allocation.delayed_release import RELEASE_DELAY_MS
from core.types import Cidr
from tests.laws.ipam_cluster import Cluster, Host


def one_host() -> Host:
    return Cluster(1, "10.32.0.0/26").hosts[0]


def committed_reply(host: Host, request: int) -> str | None:
    host.commit()
    return host.reply(request)


def lookup(host: Host, ident: str) -> str | None:
    request = host.cluster.new_request()
    host.do(lambda: host.requests.lookup(request, Lookup(ident, "")))
    return committed_reply(host, request)


def attach(host: Host, ident: str, *, is_recorded: bool) -> None:
    """Allocate an address as an attach does; without `is_recorded`, the agent dies before saving the attachment."""

    def on_allocated(result: tuple[Cidr, ...] | str) -> None:
        assert not isinstance(result, str)
        if is_recorded:
            texts = tuple(str(cidr) for cidr in result)
            record = AttachmentRecord("02:00:00:00:00:01", texts, f"/run/netns/{ident}", False, "attach", 0)
            host.context.write(put(attachment_key(ident, "ethwe"), record))

    subnets = host.config.subnets
    host.do(lambda: host.allocator.wait_for(f"attach/{ident}", ident, subnets, on_allocated))
    host.commit()


def exit_container(host: Host, ident: str) -> None:
    """Simulate a container exit, which deletes its attachment immediately."""
    host.do(lambda: host.context.write(gone(attachment_key(ident, "ethwe"), AttachmentRecord)))
    host.do(lambda: host.allocator.container_gone(ContainerGone(ident)))
    host.commit()


def test_address_of_an_attach_interrupted_by_a_crash_is_released() -> None:
    host = one_host()
    attach(host, "a", is_recorded=True)
    attach(host, "b", is_recorded=False)
    host.allocate("c")
    host.commit()
    host.crash()
    assert host.pending_releases == {"ipam/gone/b": RELEASE_DELAY_MS}
    host.fire("ipam/gone/b")
    assert (lookup(host, "a"), lookup(host, "b"), lookup(host, "c")) == ("10.32.0.1/26", "", "10.32.0.3/26")


def test_release_delay_starts_again_after_an_agent_restart() -> None:
    host = one_host()
    attach(host, "a", is_recorded=True)
    host.claim("a", "10.32.0.9/26")
    exit_container(host, "a")
    host.crash()
    assert lookup(host, "a") == "10.32.0.1/26 10.32.0.9/26"
    host.fire("ipam/gone/a")
    assert lookup(host, "a") == ""


def test_container_reattached_after_an_agent_restart_keeps_its_address() -> None:
    host = one_host()
    attach(host, "a", is_recorded=True)
    exit_container(host, "a")
    host.crash()
    attach(host, "a", is_recorded=True)
    host.fire("ipam/gone/a")
    assert lookup(host, "a") == "10.32.0.1/26"
    host.crash()
    assert host.pending_releases == {}


def test_explicit_allocation_keeps_the_address_of_an_interrupted_attach() -> None:
    host = one_host()
    attach(host, "a", is_recorded=False)
    assert committed_reply(host, host.allocate("a")) == "10.32.0.1/26"
    host.crash()
    assert host.pending_releases == {}


def test_release_is_postponed_while_a_new_request_for_the_container_is_pending() -> None:
    host = one_host()
    attach(host, "a", is_recorded=False)
    host.crash()
    host.in_sync = False
    request = host.allocate("a")
    host.fire("ipam/gone/a")
    assert (host.pending_releases, committed_reply(host, request)) == ({"ipam/gone/a": RELEASE_DELAY_MS}, None)
    host.in_sync = True
    host.do(host.allocator.facts_changed)
    assert (host.pending_releases, committed_reply(host, request)) == ({}, "10.32.0.1/26")


def test_idle_leases_are_listed_and_can_be_released_on_demand() -> None:
    host = one_host()
    attach(host, "a", is_recorded=True)
    host.claim("a", "10.32.0.9/26")
    host.allocate("plugin")
    host.allocate("weave:expose")
    host.commit()
    status = host.allocator.describe()
    assert status is not None
    assert [(entry.ident, [str(cidr) for cidr in entry.cidrs], entry.left) for entry in status.idle] == [
        ("a", ["10.32.0.9/26"], ()),
        ("plugin", ["10.32.0.2/26"], ()),
    ]
    for ident, freed in (("a", "10.32.0.9/26"), ("plugin", "10.32.0.2/26"), ("weave:expose", "")):
        request = host.cluster.new_request()
        host.do(lambda ident=ident, request=request: host.requests.free_idle(request, FreeIdle(ident)))  # type: ignore[misc]
        assert committed_reply(host, request) == freed
    assert (lookup(host, "a"), lookup(host, "weave:expose")) == ("10.32.0.1/26", "10.32.0.3/26")


@pytest.mark.parametrize("ranges", ["", "10.99.0.0/26"])
def test_delayed_release_works_after_the_ip_range_is_changed_or_removed(ranges: str) -> None:
    host = one_host()
    attach(host, "a", is_recorded=True)
    exit_container(host, "a")
    universe = universe_of(ranges) if ranges else None
    host.config = replace(host.config, universe=universe, seed=SeedMode("observer"))
    host.crash()
    assert host.pending_releases == {"ipam/gone/a": RELEASE_DELAY_MS}
    host.fire("ipam/gone/a")
    host.commit()
    assert not tuple(host.context.facts.of(host.context.me, AddressRecord))


def docker_seen(host: Host, *static_addresses: str, is_answering: bool = True) -> None:
    request = host.cluster.new_request()
    host.do(lambda: host.requests.docker_seen(request, SetDockerState(is_answering, static_addresses)))


@pytest.mark.parametrize("requester", [0, 1], ids=["same host", "other host"])
def test_address_reserved_for_an_exited_container_can_be_claimed(requester: int) -> None:
    cluster = Cluster(2, "10.32.0.0/26")
    host, other = cluster.hosts[0], cluster.hosts[requester]
    attach(host, "old", is_recorded=True)
    cluster.settle()
    early = other.claim("new", "10.32.0.1/26")
    cluster.settle()
    assert "by old" in str(committed_reply(other, early))
    exit_container(host, "old")
    other.claim("new", "10.32.0.1/26")
    cluster.settle()
    assert (lookup(host, "old"), lookup(other, "new")) == ("", "10.32.0.1/26")


def test_restarted_container_keeps_its_address_before_its_attachment_is_saved() -> None:
    host = one_host()
    attach(host, "a", is_recorded=True)
    exit_container(host, "a")
    attach(host, "a", is_recorded=False)
    assert "already owned by a" in str(committed_reply(host, host.claim("b", "10.32.0.1/26")))


def test_release_of_docker_containers_is_postponed_while_docker_is_unreachable() -> None:
    host, container = one_host(), "ab" * 32
    for ident in (container, "namespace"):
        attach(host, ident, is_recorded=True)
        exit_container(host, ident)
    docker_seen(host, is_answering=False)
    for ident in (container, "namespace"):
        host.fire(f"ipam/gone/{ident}")
    assert (lookup(host, container), lookup(host, "namespace")) == ("10.32.0.1/26", "")
    docker_seen(host)
    host.fire(f"ipam/gone/{container}")
    assert lookup(host, container) == ""


@pytest.mark.parametrize("requester", [0, 1], ids=["same host", "other host"])
def test_static_address_of_a_stopped_container_is_allocated_last(requester: int) -> None:
    cluster = Cluster(2, "10.32.0.0/29")
    docker_seen(cluster.hosts[0], "10.32.0.2")
    host, replies = cluster.hosts[requester], []
    for ident in "abcdef":
        request = host.allocate(ident)
        cluster.settle()
        replies.append(committed_reply(host, request))
    assert replies[-1] == "10.32.0.2/29", replies
