"""Makes `weave launch` wait for the bridge and the VXLAN device, which the next command of a script may need."""

import asyncio

from adapters.agent.part import AgentPart
from core.kernel.objects import VxlanPort
from core.kernel.plan import EXPOSED
from core.kernel.reconciler import Reconciler

POLL_S = 0.01


class DeviceReadiness(AgentPart):
    """Ready when the VXLAN device, which is created after the bridge, exists."""

    name = "the bridge"

    def __init__(self, reconciler: Reconciler) -> None:
        self._reconciler = reconciler

    async def ready(self) -> None:
        """Wait for the device, or for a failed kernel operation, which `weave status` then reports."""
        while not self._has_device() and not self._reconciler.failures:
            await asyncio.sleep(POLL_S)

    def _has_device(self) -> bool:
        return any(isinstance(item, VxlanPort) for item in self._reconciler.observed_of(EXPOSED))
