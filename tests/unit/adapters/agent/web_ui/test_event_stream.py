"""Tests the web UI's live updates: a snapshot followed by diffs, isolation of slow clients, and CPU limits."""

import asyncio
import json
from collections.abc import Awaitable, Callable, Mapping

from adapters.agent.web_ui import event_stream as hubs
from adapters.agent.web_ui.event_stream import CLIENTS_MAX, QUEUE_MAX, SHARE_MAX, Client, DrawMap, EventStream
from core.views.topology_map.snapshot import Section


class FakeTopology:
    """A topology map that the test modifies; each rendering costs `cost_s` of CPU time."""

    def __init__(self) -> None:
        self.peers: dict[str, dict[str, object]] = {}
        self.now_s, self.spent_s, self.cost_s = 100.0, 0.0, 0.001
        self.revision_now = 0
        self.renders = 0

    def revision(self) -> object:
        return self.revision_now

    async def view(self, compute: Callable[[DrawMap], object]) -> object:
        return compute(self.picture)

    def picture(self) -> Mapping[str, Section]:
        self.renders += 1
        self.spent_s += self.cost_s
        return {
            "containers": {key: {"container": key, "name": key, "peer": "p", "addresses": ()} for key in self.peers}
        }

    async def rates(self, now_ms: int) -> Mapping[str, tuple[int, int]]:
        return {}

    async def quality(self) -> Mapping[str, tuple[str, str]]:
        return {}

    def add(self, name: str) -> None:
        self.peers[name] = {}
        self.revision_now += 1
        self.now_s += 1


def run(test: Callable[[FakeTopology, EventStream], Awaitable[None]]) -> None:
    async def body() -> None:
        topology = FakeTopology()
        hub = EventStream(topology, clock_s=lambda: topology.now_s, spent_s=lambda: topology.spent_s)
        try:
            await test(topology, hub)
        finally:
            hub.close()

    asyncio.run(body())


async def join_client(hub: EventStream) -> Client:
    client = await hub.join()
    assert client is not None
    return client


async def next_event(client: Client) -> tuple[str, dict[str, object]]:
    message = json.loads(await asyncio.wait_for(client.take(), 5))
    return message["event"], message["data"]


def test_client_receives_a_snapshot_and_then_diffs() -> None:
    async def test(topology: FakeTopology, hub: EventStream) -> None:
        topology.add("a")
        client = await join_client(hub)
        name, snapshot = await next_event(client)
        assert (name, list(snapshot["picture"]["containers"])) == ("picture", ["a"])  # type: ignore[call-overload,index]
        topology.add("b")
        await hub.refresh()
        name, change = await next_event(client)
        assert name == "change"
        assert change["seq"] == snapshot["seq"] + 1  # type: ignore[operator]
        assert list(change["changes"]["containers"]["put"]) == ["b"]  # type: ignore[call-overload,index]
        assert [line["text"] for line in change["news"]] == ["b on p is attached with no address"]  # type: ignore[index,union-attr]
        late = await join_client(hub)
        _, snapshot = await next_event(late)
        assert (snapshot["seq"], len(snapshot["news"])) == (change["seq"], 1), "a late client gets recent changes"  # type: ignore[arg-type]

    run(test)


def test_event_log_starts_again_after_a_time_without_clients() -> None:
    async def test(topology: FakeTopology, hub: EventStream) -> None:
        client = await join_client(hub)
        topology.add("seen")
        await hub.refresh()
        hub.leave(client)
        topology.add("missed")
        _, snapshot = await next_event(await join_client(hub))
        assert snapshot["news"] == []

    run(test)


def test_slow_client_is_resynced_with_a_snapshot_and_others_miss_no_diffs() -> None:
    async def test(topology: FakeTopology, hub: EventStream) -> None:
        slow, quick = await join_client(hub), await join_client(hub)
        await next_event(slow)
        await next_event(quick)
        seqs = []
        for number in range(3 * QUEUE_MAX):
            topology.add(f"c{number}")
            await hub.refresh()
            seqs.append((await next_event(quick))[1]["seq"])
            assert len(slow.waiting) <= QUEUE_MAX
        assert seqs == list(range(seqs[0], seqs[0] + 3 * QUEUE_MAX))  # type: ignore[call-overload,operator]
        assert (slow.is_behind, len(slow.waiting)) == (True, 0)
        name, snapshot = await next_event(slow)
        assert (name, snapshot["seq"]) == ("picture", seqs[-1])
        topology.add("last")
        await hub.refresh()
        assert (await next_event(slow))[1]["seq"] == snapshot["seq"] + 1  # type: ignore[operator]

    run(test)


def test_heartbeat_reports_a_map_whose_update_is_overdue_but_not_one_that_waits_for_its_budget() -> None:
    async def test(topology: FakeTopology, hub: EventStream) -> None:
        def is_overdue() -> object:
            return json.loads(hub.heartbeat())["data"]["is_overdue"]

        topology.cost_s = 100 * SHARE_MAX
        await hub.refresh()
        topology.now_s += 100 + hubs.OVERDUE_S - 1
        assert not is_overdue()
        topology.now_s += 2
        assert is_overdue()
        await hub.refresh()
        assert not is_overdue()

    run(test)


def test_a_client_beyond_the_limit_is_refused_until_one_leaves() -> None:
    async def test(_topology: FakeTopology, hub: EventStream) -> None:
        clients = [await join_client(hub) for _ in range(CLIENTS_MAX)]
        assert await hub.join() is None
        hub.leave(clients[3])
        assert await hub.join() is not None

    run(test)


def test_unchanged_map_is_rendered_only_at_the_redraw_interval() -> None:
    async def test(topology: FakeTopology, hub: EventStream) -> None:
        await join_client(hub)
        for _ in range(3):
            topology.now_s += 1
            await hub.refresh()
        assert topology.renders == 1
        topology.now_s += hubs.REDRAW_S
        await hub.refresh()
        assert topology.renders == 2, "state outside the facts may have changed"

    run(test)


def test_map_is_rendered_one_extra_time_after_a_change() -> None:
    async def test(topology: FakeTopology, hub: EventStream) -> None:
        await join_client(hub)
        topology.add("a")
        await hub.refresh()
        topology.now_s += 1
        await hub.refresh()
        topology.now_s += 1
        await hub.refresh()
        assert topology.renders == 3

    run(test)


def test_request_and_new_client_get_a_change_although_the_budget_is_spent() -> None:
    async def test(topology: FakeTopology, hub: EventStream) -> None:
        topology.cost_s = 1_000
        await join_client(hub)
        topology.add("a")
        assert list(json.loads(await hub.now())["containers"]) == ["a"]
        _, snapshot = await next_event(await join_client(hub))
        assert list(snapshot["picture"]["containers"]) == ["a"]  # type: ignore[call-overload,index]

    run(test)


def test_rendering_stays_within_its_cpu_budget() -> None:
    async def test(topology: FakeTopology, hub: EventStream) -> None:
        topology.cost_s = 0.05
        begin_s = topology.now_s
        for number in range(1_000):
            topology.now_s += 0.2 - 1
            topology.add(f"c{number}")
            await hub.refresh()
        share = topology.spent_s / (topology.now_s - begin_s)
        assert 0.8 * SHARE_MAX < share < 1.1 * SHARE_MAX

    run(test)
