"""Holds the commands that change policies and services until this host has caught up with its peers.

A write replaces only what it has seen. Straight after a start, it would conflict with every change that the host has
missed. A host that reaches no peer counts as caught up, so a partition blocks nothing.
"""

from core.component import Component
from core.context import Context
from core.events import (
    CommandReceived,
    PolicyRemove,
    PolicySet,
    RequestCancelled,
    ServiceBind,
    ServiceRemove,
    ServiceSet,
)
from core.types import RequestId

REGISTER_WRITES = PolicySet | PolicyRemove | ServiceSet | ServiceBind | ServiceRemove
WAITING_MAX = 64
"""Each may carry megabytes of policies, and the wait normally lasts seconds."""


class WaitingCommands(Component):
    """The commands that have changed nothing yet, in the order of their arrival."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._waiting: dict[RequestId, CommandReceived] = {}

    def must_wait(self, event: CommandReceived) -> bool:
        return isinstance(event.command, REGISTER_WRITES) and not self._context.in_sync

    def hold(self, event: CommandReceived) -> None:
        """Keep a command for later, or refuse it if it cannot wait."""
        context = self._context
        if context.rejection:
            context.refuse(event.request, context.rejection)
        elif len(self._waiting) >= WAITING_MAX:
            why = f"{WAITING_MAX} commands are already waiting for this host to catch up with its peers"
            context.refuse(event.request, f"{why}; nothing was changed, see 'weave status connections' and try again")
        else:
            self._waiting[event.request] = event

    def cancelled(self, event: RequestCancelled) -> None:
        """Drop the command of a client that has gone."""
        self._waiting.pop(event.request, None)

    def facts_changed(self) -> None:
        """Dispatch the commands again once they can be executed, or must be refused."""
        context = self._context
        if self._waiting and (context.in_sync or context.rejection):
            context.following.extend(self._waiting.values())
            self._waiting.clear()
