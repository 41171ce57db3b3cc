"""Tests that concurrent requests for the same container interface are queued and run in order."""

from core.attach.exposure import HOST_NETNS
from core.attach.waiting_requests import WAITING_MAX
from core.effects import Answer, Refusal
from core.events import (
    AttachRequested,
    CommandReceived,
    ContainerGone,
    DetachRequested,
    Event,
    Leave,
    RequestCancelled,
    ServiceSet,
)
from core.kernel.plan import EXPOSED
from core.types import RequestId
from tests.unit.core.attach.attaching_host import NETNS, Host, replies
from tests.unit.core.playbook import Playbook, config, of


def attach(number: int, *addresses: str, container: str = "c1") -> AttachRequested:
    netns = NETNS.replace("c1", container)
    return AttachRequested(RequestId(number), container, "ethwe", netns, addresses, multicast_route=True)


def detach(number: int, *addresses: str) -> DetachRequested:
    return DetachRequested(RequestId(number), "c1", "ethwe", addresses)


def all_at_once(*events: Event) -> Host:
    """Submit all events before the kernel executes any operation, then run it to completion."""
    host, effects = Host(), []
    for event in events:
        effects += host.book.happens(event)
    host.process(effects)
    for _ in events:
        host.settle()
    return host


def test_requests_for_one_interface_are_executed_in_order() -> None:
    host = all_at_once(attach(1), attach(2, "10.32.0.9/24"), detach(3, "10.32.0.9/24"), detach(4), attach(5))
    assert [answer.request for answer in host.answers] == [1, 2, 3, 4, 5]
    assert replies(host) == ["10.32.0.1/24", "10.32.0.9/24", "10.32.0.9/24", "10.32.0.1/24", "10.32.0.1/24"]


def test_a_request_does_not_wait_for_another_interface() -> None:
    host = all_at_once(attach(1), attach(2, container="c2"))
    assert len(host.answers) == 2
    assert "attachments.waited-for-turn" not in host.book.replica.marks


def test_expose_succeeds_while_a_service_is_allocating_the_host_address() -> None:
    service = ServiceSet("web", "export", "80", (), ("10.32.0.7:8000",))
    expose = AttachRequested(RequestId(2), *EXPOSED, HOST_NETNS, (), False)
    host = all_at_once(CommandReceived(RequestId(1), service), expose)
    assert replies(host) == ["", "10.32.0.1/24"]


def test_cancelled_queued_request_is_not_executed() -> None:
    host = all_at_once(attach(1), detach(2), RequestCancelled(RequestId(2)))
    assert replies(host) == ["10.32.0.1/24"]
    assert host.held() == ["10.32.0.1/24"]


def test_queued_requests_fail_when_their_container_exits() -> None:
    host = all_at_once(attach(1), attach(2), detach(3), ContainerGone("c1"))
    assert sorted(answer.request for answer in host.answers) == [1, 2, 3]
    assert replies(host).count("no: c1 has exited") == 2


def test_reset_rejects_running_and_queued_requests() -> None:
    host = all_at_once(attach(1), attach(2), CommandReceived(RequestId(3), Leave()))
    assert replies(host)[:2] == ["no: this host is being reset"] * 2


def test_request_beyond_the_queue_limit_of_an_interface_is_rejected() -> None:
    host = Playbook(config(datapath=True))
    host.start()
    host.happens(attach(1))
    answers = [host.happens(attach(2 + number)) for number in range(WAITING_MAX + 1)]
    assert not any(of(effects, Answer) for effects in answers[:-1])
    (refused,) = of(answers[-1], Answer)
    assert isinstance(refused.reply, Refusal)
    assert "being changed by another request" in refused.reply.why
