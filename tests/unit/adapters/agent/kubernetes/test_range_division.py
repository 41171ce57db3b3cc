"""Tests how nodes agree on the initial division of the IP range: the first one stored in the API server wins."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest
from aiohttp import web

from adapters.agent.kubernetes.api_client import ApiClient, ApiError
from adapters.agent.kubernetes.range_division import keep
from tests.unit.adapters.agent.kubernetes.small_api_server import SmallApiServer, says

RANGE = "10.32.0.0/12,fd00::/64"
A, B = "0a:00:00:00:00:01", "0a:00:00:00:00:02"


def kept(*steps: tuple[str, ...], item: dict[str, Any] | None = None, odd: tuple[Any, ...] = ()) -> list[Any]:
    """Submit proposals in order; return the division that each node gets, followed by the final ConfigMap."""

    async def run() -> list[Any]:
        async with SmallApiServer() as server:
            server.config_map = item
            server.odd += odd
            client = ApiClient(server.access)
            try:
                return [*[await keep(client, RANGE, step) for step in steps], server.config_map]
            finally:
                await client.close()

    return asyncio.run(run())


def test_first_proposed_range_division_wins() -> None:
    *found, item = kept((), (A, B), (B,), ())
    assert found == [(), (A, B), (A, B), (A, B)]
    assert item["data"] == {"divided-among.10.32.0.0_12_fd00___64": f"{A} {B}"}


def test_other_config_map_keys_and_annotations_are_preserved() -> None:
    """Weave Net's add-on uses a ConfigMap of the same name."""
    about = {"name": "weave-net", "resourceVersion": "5", "annotations": {"kube-peers.weave.works/peers": "{}"}}
    item = {"metadata": about, "data": {"divided-among.10.32.0.0_12": B}}
    found, after = kept((A,), item=item)
    assert found == (A,)
    assert after["data"] == {"divided-among.10.32.0.0_12": B, "divided-among.10.32.0.0_12_fd00___64": A}
    assert after["metadata"]["annotations"] == about["annotations"]


def test_node_that_loses_the_write_race_adopts_the_winning_division() -> None:
    async def run() -> None:
        async with SmallApiServer() as server:
            server.config_map = {"metadata": {"resourceVersion": "5"}}
            one, other = ApiClient(server.access), ApiClient(server.access)

            async def late(request: web.Request) -> web.StreamResponse:
                # Both nodes read the same resource version.
                old = web.json_response(server.config_map)
                assert await keep(other, RANGE, (B,)) == (B,)
                return old

            server.odd.append(late)
            assert await keep(one, RANGE, (A,)) == (B,)
            await one.close()
            await other.close()

    asyncio.run(run())


def test_invalid_peer_names_and_403_responses_raise_api_errors() -> None:
    with pytest.raises(ApiError, match="has no names of peers, but 'somebody else'"):
        kept((A,), item={"data": {"divided-among.10.32.0.0_12_fd00___64": "somebody else"}})
    with pytest.raises(ApiError, match="it answers 403"):
        kept((A,), odd=(says(b"{}", 403),))
