"""Reads the settings that a new container inherits from its host and from its image.

The host determines the search domains, the address of our DNS server, and whether the daemon uses user namespaces.
Normally `dns_resolver.py` writes the DNS settings into the container's `resolv.conf` when the container starts. If the
proxy cannot write the daemon's files, the DNS settings go into the create request instead.

The image determines the entrypoint, the command and the environment, but inspecting an image is not always reliable:

- With the containerd image store, Docker 28 and 29 return an empty configuration if any content of the image is
  missing, even a compressed layer that is not needed.
- Older daemons ignore the requested platform.

In both cases, Docker still gives a container the right settings. So if the inspect result is incomplete or is for
another platform, the settings are read from a temporary container, which is never started.

Source: daemon/containerd/image_inspect.go of moby.
"""

import asyncio
import os
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from adapters.docker_proxy.attacher import Attacher
from adapters.docker_proxy.json_edit import JsonEdit
from adapters.docker_proxy.rewrite_create import HostSettings, ImageSettings
from adapters.shared.dns.container_resolv_conf import search_of
from adapters.shared.docker.client import Docker, DockerError

RESOLV_CONF = Path("/etc/resolv.conf")
SIZE_MAX = 65_536
"""Bytes of `resolv.conf` that are read."""
CACHE_S = 60.0
"""How long `docker info` is cached. It is slow, and changes only when the daemon restarts."""
REMAPPED = ("name=userns", "name=rootless")
"""The security options that indicate user namespaces."""
PROGRAM = ("Entrypoint", "Cmd")


class HostSettingsReader:
    """Reads the settings that new containers get from this host."""

    def __init__(self, docker: Docker, attacher: Attacher) -> None:
        self._docker = docker
        self._attacher = attacher
        self._remaps_users = False
        self._can_write_files = True
        self._refreshed_s = -CACHE_S

    async def read(self) -> HostSettings:
        """Return the settings for a container that is created now. Raises: NotRunning."""
        dns_server, remaps_users = await asyncio.gather(self._attacher.dns_server(), self._refresh_info())
        return HostSettings("" if self._can_write_files else dns_server, _search(), remaps_users)

    async def _refresh_info(self) -> bool:
        now_s = time.monotonic()
        if now_s - self._refreshed_s >= CACHE_S:
            try:
                info = await self._docker.info()
            except DockerError:
                # The create request itself will report the error.
                return self._remaps_users
            self._remaps_users = any(str(option).startswith(REMAPPED) for option in info.get("SecurityOptions") or ())
            self._can_write_files = os.access(f"{info.get('DockerRootDir')}/containers", os.W_OK)
            self._refreshed_s = now_s
        return self._remaps_users


def _search() -> tuple[str, ...]:
    try:
        with RESOLV_CONF.open("rb") as file:
            return search_of(file.read(SIZE_MAX).decode("utf-8", "replace"))
    except OSError:
        return ()


async def read_image_settings(body: JsonEdit, platform: str, docker: Docker) -> ImageSettings:
    """Return what a container gets from its image; `platform` is `OS/ARCHITECTURE`, or empty. Raises: DockerError."""
    name = str(body.get("Image"))
    inspected = await docker.image(name, platform_of(platform))
    if is_complete(inspected, platform):
        return _image(inspected.get("Config") or {})
    # Docker rejects a container without a command, so pass the requested one.
    program = {key: body.get(key) for key in PROGRAM if body.get(key) is not None}
    temporary = await docker.create({"Image": name, **program, "HostConfig": {"NetworkMode": "none"}}, platform)
    try:
        return _image((await docker.container(temporary)).raw["Config"])
    finally:
        await docker.remove(temporary)


def is_complete(inspected: Mapping[str, Any], platform: str) -> bool:
    """Return whether an image's inspect result is complete, and is for the requested platform."""
    architecture = str(inspected.get("Architecture") or "")
    return bool(architecture) and (not platform or architecture in platform.split("/"))


def platform_of(text: str) -> Mapping[str, str]:
    """Convert `OS/ARCHITECTURE/VARIANT` to an OCI platform object; empty without an architecture."""
    parts = text.split("/")
    return dict(zip(("os", "architecture", "variant"), parts, strict=False)) if len(parts) > 1 else {}


def _image(config: Mapping[str, Any]) -> ImageSettings:
    return ImageSettings(*(tuple(config.get(key) or ()) for key in (*PROGRAM, "Env")))
