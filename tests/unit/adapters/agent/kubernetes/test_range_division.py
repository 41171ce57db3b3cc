"""Tests how nodes agree on the initial division of the IP range: the first one stored in the API server wins."""

import asyncio
from typing import Any

import pytest
from aiohttp import web

from adapters.agent.kubernetes.api_client import ApiClient, ApiError
from adapters.agent.kubernetes.range_division import keep
from tests.unit.adapters.agent.kubernetes.small_api_server import FakeApiServer, fixed_response

RANGE = "10.32.0.0/12,fd00::/64"
A, B = "0a:00:00:00:00:01", "0a:00:00:00:00:02"


def propose(
    *proposals: tuple[str, ...], item: dict[str, Any] | None = None, overrides: tuple[Any, ...] = ()
) -> list[Any]:
    """Submit proposals in order; return the division that each node gets, followed by the final ConfigMap."""

    async def run() -> list[Any]:
        async with FakeApiServer() as server:
            server.config_map = item
            server.overrides += overrides
            client = ApiClient(server.access)
            try:
                return [*[await keep(client, RANGE, proposal) for proposal in proposals], server.config_map]
            finally:
                await client.close()

    return asyncio.run(run())


def test_first_proposed_range_division_wins() -> None:
    *divisions, item = propose((), (A, B), (B,), ())
    assert divisions == [(), (A, B), (A, B), (A, B)]
    assert item["data"] == {"divided-among.10.32.0.0_12_fd00___64": f"{A} {B}"}


def test_other_config_map_keys_and_annotations_are_preserved() -> None:
    """Weave Net's add-on uses a ConfigMap of the same name."""
    metadata = {"name": "weave-net", "resourceVersion": "5", "annotations": {"kube-peers.weave.works/peers": "{}"}}
    item = {"metadata": metadata, "data": {"divided-among.10.32.0.0_12": B}}
    division, after = propose((A,), item=item)
    assert division == (A,)
    assert after["data"] == {"divided-among.10.32.0.0_12": B, "divided-among.10.32.0.0_12_fd00___64": A}
    assert after["metadata"]["annotations"] == metadata["annotations"]


def test_node_that_loses_the_write_race_adopts_the_winning_division() -> None:
    async def run() -> None:
        async with FakeApiServer() as server:
            server.config_map = {"metadata": {"resourceVersion": "5"}}
            loser, winner = ApiClient(server.access), ApiClient(server.access)

            async def late(request: web.Request) -> web.StreamResponse:
                # Both nodes read the same resource version.
                old = web.json_response(server.config_map)
                assert await keep(winner, RANGE, (B,)) == (B,)
                return old

            server.overrides.append(late)
            assert await keep(loser, RANGE, (A,)) == (B,)
            await loser.close()
            await winner.close()

    asyncio.run(run())


def test_invalid_peer_names_and_403_responses_raise_api_errors() -> None:
    with pytest.raises(ApiError, match="has no names of peers, but 'somebody else'"):
        propose((A,), item={"data": {"divided-among.10.32.0.0_12_fd00___64": "somebody else"}})
    with pytest.raises(ApiError, match="it answers 403"):
        propose((A,), overrides=(fixed_response(b"{}", 403),))
