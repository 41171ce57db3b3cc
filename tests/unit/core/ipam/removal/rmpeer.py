"""Sends `weave rmpeer` requests to the hosts of a small model cluster."""

from core.events import RemovePeers
from tests.laws.ipam_cluster import Cluster, Host


def request_removal(host: Host, *names: str, force: bool = False) -> int:
    request = host.cluster.new_request()
    host.do(lambda: host.allocator.remove_peers(request, RemovePeers(names, force)))
    return request


def remove(host: Host, *names: str, force: bool = False, span_ms: int = 60_000) -> str | None:
    request = request_removal(host, *names, force=force)
    host.cluster.settle(span_ms)
    return host.reply(request)


def three_hosts() -> tuple[Cluster, Host, Host, Host]:
    cluster = Cluster(3)
    cluster.settle()
    return (cluster, *cluster.hosts)
