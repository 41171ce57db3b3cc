"""Hosts in typical states, for the tests of the status and of its routes."""

from typing import Any

from core.events import Allocate, AttachRequested, CommandReceived, Connect, DialFailed
from core.types import Instant, RequestId
from core.views.status import Status
from tests.unit.core.driven import Driven
from tests.unit.core.playbook import HIGH, Playbook, config

SMALL_ROUTES = ("/version", "/peers", "/waiting", "/alarms")


def snapshot() -> Status:
    playbook = Playbook()
    playbook.start()
    playbook.session(1, HIGH)
    playbook.happens(CommandReceived(RequestId(1), Connect(("10.0.0.7",), replace=False)))
    playbook.happens(DialFailed("10.0.0.7", "dial tcp 10.0.0.7: no route to host"))
    playbook.happens(CommandReceived(RequestId(2), Allocate("c1", "")))
    return playbook.replica.describe(Instant(playbook.now_ms, 1_700_000_000_000))


def waiting_for_a_quorum() -> Playbook:
    playbook = Playbook(config(targets=("192.0.2.1",)))
    playbook.start()
    playbook.happens(CommandReceived(RequestId(1), Allocate("web", "")))
    return playbook


def host_with_web(netns: str = "/run/netns/web") -> Driven:
    """Return a host with the container `web`, whose interface `ethwe` has 10.32.0.7/24."""
    host = Driven(config(datapath=True))
    attach(host, "web", "ethwe", "10.32.0.7/24", netns=netns, names=("web.weave.local.",))
    return host


def attach(host: Driven, container: str, ifname: str, cidr: str, *, netns: str = "", **fields: Any) -> None:
    """Attach an interface; `fields` are further ones of `AttachRequested`."""
    path = netns or f"/run/netns/{container}"
    reply = host.send_request(
        lambda request: AttachRequested(request, container, ifname, path, (cidr,), False, **fields)
    )
    assert reply.split() == [cidr], reply
