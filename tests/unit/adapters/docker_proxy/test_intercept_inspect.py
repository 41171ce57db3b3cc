"""Tests that `--rewrite-inspect` puts the overlay address in the `docker inspect` fields that each API version uses."""

import asyncio
import json
from types import SimpleNamespace
from typing import Any

import pytest

from adapters.docker_proxy.intercept import Interceptor
from adapters.shared.http_message import Request, read_request

ID = "ab" * 32
OVERLAY_FIELDS = {"MacAddress": "02:00:00:00:00:01", "IPAddress": "10.32.0.1", "IPPrefixLen": 12}
DOCKER_FIELDS = {"MacAddress": "3e:d0:92:96:3c:07", "IPAddress": "172.17.0.2", "IPPrefixLen": 16}
NETWORK = {"NetworkID": "ecb1b7c1e8eb", "Gateway": "172.17.0.1", **DOCKER_FIELDS}
UP_TO_1_51 = {"SandboxKey": "/var/run/docker/netns/ece", "Bridge": "", **DOCKER_FIELDS, "Networks": {"bridge": NETWORK}}
FROM_1_52 = {"SandboxKey": "/var/run/docker/netns/ece", "Ports": {}, "Networks": {"bridge": NETWORK}}


class Attacher:
    """A fake attacher with one attached container."""

    async def describe(self, name: str) -> tuple[str, str, int]:
        assert name == ID
        return "02:00:00:00:00:01", "10.32.0.1", 12


def rewritten(request: Request, response: dict[str, Any]) -> dict[str, Any]:
    options = SimpleNamespace(rewrite_inspect=True, dns_domain="weave.local.")
    exchange = Interceptor(None, Attacher(), options)(request)  # type: ignore[arg-type]  # only describe() is called
    assert exchange is not None
    document = json.loads(asyncio.run(exchange.response(200, json.dumps(response).encode())))
    assert isinstance(document, dict)
    return document


@pytest.mark.parametrize(
    ("settings", "network"), [(UP_TO_1_51, NETWORK), (FROM_1_52, {**NETWORK, **OVERLAY_FIELDS})], ids=["1.51", "1.52"]
)
def test_inspect_shows_the_overlay_address_in_the_fields_of_each_api_version(
    settings: dict[str, Any], network: dict[str, Any]
) -> None:
    expected = {**settings, **OVERLAY_FIELDS, "Networks": {"bridge": network}}
    inspect = read_request(f"GET /containers/{ID}/json HTTP/1.1\r\n\r\n".encode())
    assert rewritten(inspect, {"Id": ID, "NetworkSettings": settings}) == {"Id": ID, "NetworkSettings": expected}
