"""Tests how the proxy finds the settings that a container inherits from its image, even from incomplete metadata."""

import asyncio
import json
from collections.abc import Mapping
from typing import Any

import pytest

from adapters.docker_proxy.inherited_settings import read_image_settings
from adapters.docker_proxy.json_edit import JsonEdit
from adapters.docker_proxy.rewrite_create import ImageSettings
from adapters.shared.docker.client import Docker, Missing
from adapters.shared.docker.container import DockerContainer, parse_container

CONFIG = {"Entrypoint": ["/entry"], "Cmd": ["a"], "Env": ["B=c"]}
SETTINGS = ImageSettings(("/entry",), ("a",), ("B=c",))


class Daemon(Docker):
    """A fake daemon with one image, whose full settings may be visible only in a container created from it."""

    def __init__(self, metadata: Mapping[str, Any]) -> None:
        self._metadata = metadata
        self.requests: list[object] = []

    async def image(self, name: str, platform: Mapping[str, str] | None = None) -> Mapping[str, Any]:
        self.requests.append(platform)
        return self._metadata

    async def create(self, body: Mapping[str, Any], platform: str) -> str:
        self.requests.append((body, platform))
        return "trial"

    async def container(self, name: str) -> DockerContainer:
        if name != "trial":
            raise Missing(404, name)
        return parse_container({"Config": CONFIG})

    async def remove(self, container: str) -> None:
        self.requests.append(f"remove {container}")


def image_settings(daemon: Daemon, platform: str = "", **body: object) -> ImageSettings:
    return asyncio.run(read_image_settings(JsonEdit(json.dumps({"Image": "i", **body})), platform, daemon))


@pytest.mark.parametrize("platform", ["", "linux/arm64", "linux/arm64/v8", "arm64"])
def test_complete_image_metadata_is_used_without_a_trial_container(platform: str) -> None:
    daemon = Daemon({"Architecture": "arm64", "Config": CONFIG})
    assert image_settings(daemon, platform) == SETTINGS
    assert len(daemon.requests) == 1
    assert image_settings(Daemon({"Architecture": "arm64", "Config": {}})) == ImageSettings((), (), ()), (
        "the image has no settings"
    )


@pytest.mark.parametrize(
    ("metadata", "platform"),
    [
        ({"Id": "sha256:1"}, ""),
        ({"Architecture": "", "Config": None}, ""),
        ({"Architecture": "amd64", "Config": {"Cmd": ["other"]}}, "linux/arm64"),
    ],
)
def test_incomplete_or_wrong_platform_metadata_falls_back_to_a_trial_container(
    metadata: dict[str, Any], platform: str
) -> None:
    daemon = Daemon(metadata)
    assert image_settings(daemon, platform, Cmd=["mine"]) == SETTINGS
    _, (body, requested_platform), last = daemon.requests
    assert (body["Image"], body["Cmd"], requested_platform, last) == ("i", ["mine"], platform, "remove trial")


def test_platform_is_passed_to_the_image_inspect_request() -> None:
    daemon = Daemon({"Architecture": "arm", "Config": CONFIG})
    image_settings(daemon, "linux/arm/v7")
    assert daemon.requests == [{"os": "linux", "architecture": "arm", "variant": "v7"}]
