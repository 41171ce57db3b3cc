"""Small model clusters in known states, for IPAM tests."""

from core.events import Lookup
from tests.laws.ipam_cluster import Cluster, Host

SINGLE = 1


def one_host(universe: str = "10.32.0.0/26") -> Host:
    return Cluster(SINGLE, universe).hosts[0]


def committed_reply(host: Host, request: int) -> str | None:
    host.commit()
    return host.reply(request)


def pending(host: Host) -> list[str]:
    status = host.allocator.describe()
    assert status is not None
    return [wait.why for wait in status.pending]


def lookup(host: Host, ident: str, subnet: str = "") -> str | None:
    request = host.cluster.new_request()
    host.do(lambda: host.requests.lookup(request, Lookup(ident, subnet)))
    return committed_reply(host, request)


def fill(host: Host, count: int, subnet: str = "") -> None:
    for index in range(count):
        host.allocate(f"fill{index}", subnet)


def deliver_stream(source: Host, destination: Host, *, about: Host | None = None) -> None:
    """Deliver only one fact stream to the destination, by default the source's own."""
    source.commit()
    source.cluster.share(source, destination, (about or source).origin)
    source.cluster.deliver(len(source.cluster.packets) - 1)
    destination.commit()
