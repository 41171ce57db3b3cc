"""Answers `weave why web db:5432`."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from core.containers.relay_settings import Relays
from core.context import Context
from core.dns.zone import Zone
from core.events import PolicyExplain
from core.policy.enforcement import Enforcement
from core.types import Instant, RequestId
from core.views.status import Status


@dataclass(frozen=True, slots=True)
class ConnectionExplainer:
    """The components of a replica that decide whether one container reaches another."""

    context: Context
    zone: Zone
    relays: Relays
    policy: Enforcement
    describe: Callable[[Instant], Status]

    def perform(self, request: RequestId, command: PolicyExplain) -> None:
        """Respond with the explanation."""
        self.policy.perform(request, command)
