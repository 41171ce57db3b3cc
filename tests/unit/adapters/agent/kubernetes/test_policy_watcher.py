"""Tests the policy watch against an API server that does not serve ClusterNetworkPolicy, permanently or temporarily."""

import asyncio
import json
from collections.abc import AsyncIterator, Callable

import pytest

from adapters.agent.kubernetes import policy_watcher, watcher
from adapters.agent.kubernetes.api_client import ApiClient, ApiError, Json
from adapters.agent.kubernetes.api_credentials import ApiAccess
from adapters.agent.kubernetes.policy_watcher import ClusterPolicyHints, PolicyWatch
from core.events import PoliciesListed
from tests.support.problems import problem_text
from tests.support.timeouts import UNIT_TIMEOUT_S

CLUSTER = "clusternetworkpolicies"
POLICY = {"metadata": {"name": "p"}, "spec": {}}
NOT_FOUND = ApiError("not found", 404)


class Server(ApiClient):
    """Serves one ClusterNetworkPolicy, but fails the first requests for that kind."""

    def __init__(self, *errors: ApiError | None) -> None:
        super().__init__(ApiAccess("http://127.0.0.1"))
        self.errors = list(errors)
        """One entry for each list or watch request; None lets the request succeed."""

    async def items(self, path: str, selector: str = "") -> tuple[list[Json], str]:
        if not path.endswith(CLUSTER):
            return [], "1"
        self._fail()
        return [POLICY], "1"

    async def watch(self, path: str, version: str, selector: str = "") -> AsyncIterator[tuple[str, Json]]:
        if path.endswith(CLUSTER):
            self._fail()
        yield "BOOKMARK", {}
        await asyncio.Event().wait()

    async def read(self, path: str) -> Json:
        raise NOT_FOUND

    def _fail(self) -> None:
        error = self.errors.pop(0) if self.errors else None
        if error is not None:
            raise error


def names(event: PoliciesListed) -> list[str]:
    return [json.loads(text)["metadata"]["name"] for text in event.documents]


def collect_reports(
    server: Server, is_enough: Callable[[list[PoliciesListed]], bool]
) -> tuple[list[list[str]], list[str]]:
    """Collect reports until `is_enough`; return the policy names in each, and the problems that remain."""

    async def run() -> tuple[list[list[str]], list[str]]:
        events: list[PoliciesListed] = []
        problems: dict[str, str] = {}
        task = asyncio.create_task(PolicyWatch(server, events.append, problems.__setitem__).run())
        async with asyncio.timeout(UNIT_TIMEOUT_S):
            while not is_enough(events):
                await asyncio.sleep(0.001)
        task.cancel()
        await asyncio.wait([task])
        return [names(event) for event in events], [problem for problem in problems.values() if problem]

    return asyncio.run(run())


@pytest.fixture(autouse=True)
def _short_intervals(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(watcher, "RETRY_S", 0.001)
    monkeypatch.setattr(policy_watcher, "MISSING_S", 0.001)
    monkeypatch.setattr(policy_watcher, "DOUBT_S", 0.001)


def test_api_error_is_cleared_once_the_server_returns_404_for_the_crd() -> None:
    server = Server(ApiError("refused"), *[NOT_FOUND] * 100_000)
    assert collect_reports(server, bool) == ([[]], [])


def test_cluster_policies_survive_a_transient_404_from_a_restarting_server() -> None:
    server = Server(None, NOT_FOUND, None)
    assert collect_reports(server, lambda events: len(events) == 2) == ([["p"], ["p"]], [])


def test_cluster_policies_are_removed_after_persistent_404s() -> None:
    server = Server(None, *[NOT_FOUND] * 100_000)
    assert collect_reports(server, lambda events: len(events) == 2) == ([["p"], []], [])


class NewerServer(Server):
    """Serves the kind only in an unsupported API version; the other version has only other kinds."""

    async def read(self, path: str) -> Json:
        versions = [{"version": "v1alpha1"}, {"version": "v2"}]
        return {"versions": versions, "resources": [{"name": CLUSTER if path.endswith("v2") else "others"}]}

    async def items(self, path: str, selector: str = "") -> tuple[list[Json], str]:
        if "v1alpha" in path:
            raise NOT_FOUND
        return await super().items(path)


def test_unsupported_crd_version_keeps_replicated_policies_and_raises_an_alarm() -> None:
    async def run() -> None:
        events = asyncio.Queue[PoliciesListed]()
        watch = PolicyWatch(NewerServer(), events.put_nowait, lambda *_: None, lambda key: f"copy of {key}")
        task = asyncio.create_task(watch.run())
        assert (await asyncio.wait_for(events.get(), UNIT_TIMEOUT_S)).documents == ("copy of policy//p",)
        assert "ClusterNetworkPolicy as v2" in problem_text(watch)
        task.cancel()

    asyncio.run(run())


class BetaServer(Server):
    """Serves the kind only as v1beta1."""

    async def read(self, path: str) -> Json:
        return {"versions": [{"version": "v1beta1"}], "resources": [{"name": CLUSTER}]}

    async def items(self, path: str, selector: str = "") -> tuple[list[Json], str]:
        if "v1alpha" in path:
            raise NOT_FOUND
        return await super().items(path)


def test_v1beta1_cluster_policies_are_watched_without_an_alarm() -> None:
    async def run() -> None:
        events = asyncio.Queue[PoliciesListed]()
        watch = PolicyWatch(BetaServer(), events.put_nowait, lambda *_: None, lambda _key: "a copy")
        task = asyncio.create_task(watch.run())
        assert names(await asyncio.wait_for(events.get(), UNIT_TIMEOUT_S)) == ["p"]
        assert problem_text(watch) == ""
        task.cancel()

    asyncio.run(run())


@pytest.mark.parametrize("hint", [ClusterPolicyHints(is_writer=True), ClusterPolicyHints(copies=("policy//p",))])
def test_large_cluster_node_polls_for_the_crd_only_as_writer_or_if_a_copy_appears(
    hint: ClusterPolicyHints, monkeypatch: pytest.MonkeyPatch
) -> None:
    # On a busy machine, the failed request would be retried before its watcher is cancelled, and count as a poll.
    monkeypatch.setattr(watcher, "RETRY_S", UNIT_TIMEOUT_S)

    async def run() -> None:
        server, events, checks = Server(NOT_FOUND, NOT_FOUND), asyncio.Queue[PoliciesListed](), asyncio.Queue[None]()
        current = ClusterPolicyHints()

        def hints() -> ClusterPolicyHints:
            checks.put_nowait(None)
            return current

        watch = PolicyWatch(server, events.put_nowait, lambda *_: None, node_count=lambda: 1000, hints=hints)
        task = asyncio.create_task(watch.run())
        async with asyncio.timeout(UNIT_TIMEOUT_S):
            assert names(await events.get()) == []
            for _ in range(100):
                await checks.get()
            assert len(server.errors) == 1, "a hundred of the shortest intervals have passed without a poll"
            server.errors, current = [], hint
            assert names(await events.get()) == ["p"]
        task.cancel()

    asyncio.run(run())
