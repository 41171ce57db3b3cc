"""Tests how long `weave launch` waits for the network devices."""

import asyncio
from types import SimpleNamespace
from typing import Any

from adapters.agent.kernel.device_readiness import DeviceReadiness
from tests.unit.adapters.agent.loop_harness import run
from tests.unit.core.driven import Driven
from tests.unit.core.playbook import Playbook, config


def test_launch_waits_until_the_devices_exist() -> None:
    async def test() -> None:
        starting = Playbook(config(datapath=True))
        starting.start()
        waiting = asyncio.create_task(DeviceReadiness(starting.replica.reconciler).ready())
        await DeviceReadiness(Driven(config(datapath=True)).book.replica.reconciler).ready()
        await asyncio.sleep(0)
        assert not waiting.done()

    run(test)


def test_failed_kernel_operation_ends_the_wait() -> None:
    async def test() -> None:
        reconciler: Any = SimpleNamespace(observed_of=lambda _: (), failures=[])
        waiting = asyncio.create_task(DeviceReadiness(reconciler).ready())
        await asyncio.sleep(0)
        assert not waiting.done()
        reconciler.failures.append("no vxlan module")
        await waiting

    run(test)
