"""Queues attach and detach requests, so that each container interface is changed by one request at a time.

A request for an idle interface goes straight to `core.attach.attachments`. A request for an interface that is being
changed or adopted waits instead of failing, because a client cannot know what other clients, or the agent, are doing.
"""

from core.attach.attachments import Attachments
from core.attach.orphans import Orphans
from core.context import Context
from core.events import AttachRequested, ContainerGone, DetachRequested, RequestCancelled
from core.kernel.plan import AttachmentId

WAITING_MAX = 256
"""Requests that may wait at the same time. `Attachments` refuses the others."""


class WaitingRequests:
    """Passes requests to `Attachments` in FIFO order, one at a time for each interface.

    For example, `weave expose` works right after `weave service export`, which also assigns the host an address.
    `core.replica` calls `resume` after each change, so a request is queued only while its interface is being changed.
    """

    def __init__(self, context: Context, attachments: Attachments, orphans: Orphans) -> None:
        self._context = context
        self._attachments = attachments
        self._orphans = orphans
        self._events: list[AttachRequested | DetachRequested] = []

    def asked(self, event: AttachRequested | DetachRequested) -> None:
        """Pass a request on, now or later."""
        if self._must_wait(event) and len(self._events) < WAITING_MAX:
            self._context.mark("attachments.waited-for-turn")
            self._events.append(event)
        elif isinstance(event, AttachRequested):
            self._attachments.attach(event)
        else:
            self._attachments.detach(event)

    def resume(self) -> None:
        """Pass on the next request for each interface that is not being changed any more. Cheap if none waits."""
        if not self._events:
            return
        ready: dict[AttachmentId, AttachRequested | DetachRequested] = {}
        for event in self._events:
            if not self._must_wait(event):
                ready.setdefault(_interface(event), event)
        self._events = [event for event in self._events if ready.get(_interface(event)) is not event]
        self._context.following.extend(ready.values())

    def cancelled(self, event: RequestCancelled) -> None:
        """Drop a queued request whose client has disconnected."""
        self._events = [waiting for waiting in self._events if waiting.request != event.request]
        self._attachments.cancelled(event)

    def container_gone(self, event: ContainerGone) -> None:
        """Respond to the queued requests of a container that has exited."""
        for waiting in self._events:
            if waiting.container == event.container and isinstance(waiting, AttachRequested):
                self._context.refuse(waiting.request, f"{event.container} has exited")
            elif waiting.container == event.container:
                self._context.answer(waiting.request)
        self._events = [waiting for waiting in self._events if waiting.container != event.container]
        self._attachments.container_gone(event)

    def _must_wait(self, event: AttachRequested | DetachRequested) -> bool:
        return self._attachments.is_changing(_interface(event)) or self._orphans.awaits_adoption(_interface(event))


def _interface(event: AttachRequested | DetachRequested) -> AttachmentId:
    return event.container, event.ifname
