"""Tests the watch of the pods on nodes that still run Weave Net."""

import asyncio

from adapters.agent.kubernetes.api_client import ApiClient
from adapters.agent.migration.kubernetes.remote_pods import RemotePods
from core.events import RemotePodsListed
from tests.support.timeouts import UNIT_TIMEOUT_S
from tests.unit.adapters.agent.kubernetes.small_api_server import FakeApiServer
from tests.unit.adapters.agent.migration.kubernetes.old_pods import pod


def test_remote_pod_watch_tracks_an_address_that_is_reused_by_another_pod() -> None:
    async def scenario() -> None:
        events = asyncio.Queue[RemotePodsListed]()
        first, second = pod("first", "10.32.0.7"), pod("second", "10.32.0.7")
        first["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z"
        ignored = [pod("host", "192.0.2.1", hostNetwork=True), pod("here", "10.32.0.8", nodeName="here")]
        ignored += [pod("exited", "10.32.0.9", "Succeeded"), pod("malformed", "10.32")]

        async def identity() -> str:
            return "cluster"

        async def changes() -> tuple[list[str], tuple[str, ...]]:
            while not ((event := await events.get()).pods or event.removed):
                pass
            return [f"{remote_pod.address} {remote_pod.labels[0]}" for remote_pod in event.pods], event.removed

        async with FakeApiServer() as server, asyncio.timeout(UNIT_TIMEOUT_S):
            server.lists["pods"] = {"metadata": {"resourceVersion": "1"}, "items": [first, *ignored]}
            client = ApiClient(server.access)
            part = RemotePods(client, "here", events.put_nowait, cluster=identity, is_finished=bool, listed=[])
            task = asyncio.create_task(part.run())
            assert await changes() == (["10.32.0.7 app=first"], ())
            for version, (kind, item, expected) in enumerate(
                (
                    ("ADDED", second, (["10.32.0.7 app=second"], ())),
                    ("DELETED", first, (["10.32.0.7 app=second"], ())),
                    ("DELETED", second, ([], ("10.32.0.7",))),
                ),
                start=2,
            ):
                changed = {**item, "metadata": {**item["metadata"], "resourceVersion": str(version)}}
                await server.send_events("pods", {"type": kind, "object": changed})
                assert await changes() == expected
            task.cancel()
            await part.close()

    asyncio.run(scenario())
