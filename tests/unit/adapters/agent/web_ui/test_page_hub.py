"""Tests the web UI's live updates: a snapshot followed by diffs, isolation of slow clients, and CPU limits."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable, Mapping

from adapters.agent.web_ui import event_stream as hubs
from adapters.agent.web_ui.event_stream import CLIENTS_MAX, QUEUE_MAX, SHARE_MAX, Client, EventStream
from core.views.topology_map.snapshot import Section


class Scene:
    """A topology map that the test modifies; each rendering costs `cost_s` of CPU time."""

    def __init__(self) -> None:
        self.peers: dict[str, dict[str, object]] = {}
        self.now_s, self.spent_s, self.cost_s = 100.0, 0.0, 0.001
        self.revision_now = 0
        self.drawn = 0

    def revision(self) -> object:
        return self.revision_now

    def picture(self) -> Mapping[str, Section]:
        self.drawn += 1
        self.spent_s += self.cost_s
        return {
            "containers": {key: {"container": key, "name": key, "peer": "p", "addresses": ()} for key in self.peers}
        }

    async def rates(self, now_ms: int) -> Mapping[str, tuple[int, int]]:
        return {}

    def add(self, name: str) -> None:
        self.peers[name] = {}
        self.revision_now += 1
        self.now_s += 1


def run(test: Callable[[Scene, EventStream], Awaitable[None]]) -> None:
    async def body() -> None:
        scene = Scene()
        hub = EventStream(scene, clock_s=lambda: scene.now_s, spent_s=lambda: scene.spent_s)
        try:
            await test(scene, hub)
        finally:
            hub.close()

    asyncio.run(body())


def joined(hub: EventStream) -> Client:
    client = hub.join()
    assert client is not None
    return client


async def taken(client: Client) -> tuple[str, dict[str, object]]:
    text = (await asyncio.wait_for(client.take(), 5)).decode()
    name, data = text.removesuffix("\n\n").split("\n")
    return name.removeprefix("event: "), json.loads(data.removeprefix("data: "))


def test_client_receives_a_snapshot_and_then_diffs() -> None:
    async def test(scene: Scene, hub: EventStream) -> None:
        scene.add("a")
        client = joined(hub)
        name, whole = await taken(client)
        assert (name, list(whole["picture"]["containers"])) == ("picture", ["a"])  # type: ignore[call-overload,index]
        scene.add("b")
        hub.refresh()
        name, change = await taken(client)
        assert name == "change"
        assert change["seq"] == whole["seq"] + 1  # type: ignore[operator]
        assert list(change["changes"]["containers"]["put"]) == ["b"]  # type: ignore[call-overload,index]
        assert [line["text"] for line in change["news"]] == ["b on p is attached with no address"]  # type: ignore[index,union-attr]
        late = joined(hub)
        _, whole = await taken(late)
        assert (whole["seq"], len(whole["news"])) == (change["seq"], 1), "who comes later is told what was new"  # type: ignore[arg-type]

    run(test)


def test_slow_client_is_resynced_with_a_snapshot_and_others_miss_no_diffs() -> None:
    async def test(scene: Scene, hub: EventStream) -> None:
        slow, quick = joined(hub), joined(hub)
        await taken(slow)
        await taken(quick)
        seqs = []
        for number in range(3 * QUEUE_MAX):
            scene.add(f"c{number}")
            hub.refresh()
            seqs.append((await taken(quick))[1]["seq"])
            assert len(slow.waiting) <= QUEUE_MAX
        assert seqs == list(range(seqs[0], seqs[0] + 3 * QUEUE_MAX))  # type: ignore[call-overload,operator]
        assert (slow.is_behind, len(slow.waiting)) == (True, 0)
        name, whole = await taken(slow)
        assert (name, whole["seq"], slow.resyncs) == ("picture", seqs[-1], 1)
        scene.add("last")
        hub.refresh()
        assert (await taken(slow))[1]["seq"] == whole["seq"] + 1  # type: ignore[operator]

    run(test)


def test_a_client_beyond_the_limit_is_refused_until_one_leaves() -> None:
    async def test(_scene: Scene, hub: EventStream) -> None:
        clients = [joined(hub) for _ in range(CLIENTS_MAX)]
        assert hub.join() is None
        hub.leave(clients[3])
        assert hub.join() is not None

    run(test)


def test_unchanged_map_is_rendered_only_at_the_redraw_interval() -> None:
    async def test(scene: Scene, hub: EventStream) -> None:
        joined(hub)
        for _ in range(3):
            scene.now_s += 1
            hub.refresh()
        assert scene.drawn == 1
        scene.now_s += hubs.REDRAW_S
        hub.refresh()
        assert scene.drawn == 2, "what is no fact may have changed"

    run(test)


def test_map_is_rendered_one_extra_time_after_a_change() -> None:
    async def test(scene: Scene, hub: EventStream) -> None:
        joined(hub)
        scene.add("a")
        hub.refresh()
        scene.now_s += 1
        hub.refresh()
        scene.now_s += 1
        hub.refresh()
        assert scene.drawn == 3

    run(test)


def test_rendering_stays_within_its_cpu_budget() -> None:
    async def test(scene: Scene, hub: EventStream) -> None:
        scene.cost_s = 0.05
        begin_s = scene.now_s
        for number in range(1_000):
            scene.now_s += 0.2 - 1
            scene.add(f"c{number}")
            hub.now() if number % 2 else hub.leave(joined(hub))
        share = scene.spent_s / (scene.now_s - begin_s)
        assert 0.8 * SHARE_MAX < share < 1.1 * SHARE_MAX

    run(test)
