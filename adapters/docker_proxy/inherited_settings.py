"""Finds the settings that a new container inherits from its host and from its image.

The daemon may remap a container's users. Name server and search domains go into its settings only if the daemon's files
cannot be seen from here, so that `dns_resolver.py` cannot write them.

The daemon may know an image and not say what is in it: Docker 28 and 29 with the image store of containerd do so when a
part of the image is missing that nobody needs, such as a layer in the form in which it was downloaded. Older daemons
describe another platform than the one that is asked for. A container gets the right things in either case, so where the
answer is in doubt, one is created that never runs, and read. Source: daemon/containerd/image_inspect.go of moby.
"""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from adapters.docker_proxy.attacher import Attacher
from adapters.docker_proxy.create import HostSettings, ImageSettings
from adapters.docker_proxy.json_edit import JsonEdit
from adapters.shared.dns.container_resolv_conf import search_of
from adapters.shared.docker.client import Docker, DockerError

RESOLV_CONF = Path("/etc/resolv.conf")
SIZE_MAX = 65_536
"""Bytes of `resolv.conf` that are read."""
KEEP_S = 60.0
"""How long the daemon's kind is known: it changes with a restart of the daemon, and takes long to ask for."""
REMAPPED = ("name=userns", "name=rootless")
"""Among the security options of a daemon whose containers have users of their own."""
PROGRAM = ("Entrypoint", "Cmd")


class HostSettingsReader:
    """Reads the settings that new containers get from this host."""

    def __init__(self, docker: Docker, attacher: Attacher) -> None:
        self._docker = docker
        self._attacher = attacher
        self._remaps_users = False
        self._sees_files = True
        self._asked_s = -KEEP_S

    async def read(self) -> HostSettings:
        """Return the settings for a container that is created now. Raises: NotRunning."""
        name_server, remaps_users = await asyncio.gather(self._attacher.name_server(), self._kind())
        return HostSettings("" if self._sees_files else name_server, _search(), remaps_users)

    async def _kind(self) -> bool:
        now_s = time.monotonic()
        if now_s - self._asked_s >= KEEP_S:
            try:
                info = await self._docker.info()
            except DockerError:
                # The request to create a container will say what is wrong.
                return self._remaps_users
            self._remaps_users = any(str(option).startswith(REMAPPED) for option in info.get("SecurityOptions") or ())
            self._sees_files = os.access(f"{info.get('DockerRootDir')}/containers", os.W_OK)
            self._asked_s = now_s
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
    found = await docker.image(name, platform_of(platform))
    if is_complete(found, platform):
        return _image(found.get("Config") or {})
    # Docker refuses a container without any command, so it gets the one that was asked for.
    program = {key: body.get(key) for key in PROGRAM if body.get(key) is not None}
    trial = await docker.create({"Image": name, **program, "HostConfig": {"NetworkMode": "none"}}, platform)
    try:
        return _image((await docker.container(trial))["Config"])
    finally:
        await docker.remove(trial)


def is_complete(found: Mapping[str, Any], platform: str) -> bool:
    """Say whether a description of an image is one of what is in it, for that platform."""
    architecture = str(found.get("Architecture") or "")
    return bool(architecture) and (not platform or architecture in platform.split("/"))


def platform_of(text: str) -> Mapping[str, str]:
    """Return `OS/ARCHITECTURE/VARIANT` as the daemon takes it for images; empty for none, and for a part of it."""
    parts = text.split("/")
    return dict(zip(("os", "architecture", "variant"), parts, strict=False)) if len(parts) > 1 else {}


def _image(config: Mapping[str, Any]) -> ImageSettings:
    return ImageSettings(*(tuple(config.get(key) or ()) for key in (*PROGRAM, "Env")))
