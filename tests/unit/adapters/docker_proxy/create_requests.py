"""Passes a request to create a container through the proxy's rewriting, with given launch options."""

import argparse
import json
from pathlib import Path
from typing import Any

from adapters.docker_proxy.json_edit import JsonEdit
from adapters.docker_proxy.rewrite_create import HostSettings, ImageSettings, rewrite
from adapters.shared.options.docker_proxy import ProxyOptions, add_options, read_options
from adapters.shared.options.go_flags import for_argparse
from adapters.shared.options.settings import launch_arguments

IMAGE = ImageSettings(("/entry",), ("image-cmd",), ())
DNS = "172.17.0.1"
HOST_SETTINGS = HostSettings(DNS)
MOUNT = "/var/lib/weave/shim/wait:/w:ro,z"


def options(*args: str, domain: str = "weave.local.", env: dict[str, str] | None = None) -> ProxyOptions | None:
    parser = argparse.ArgumentParser()
    add_options(parser)
    for flag in ("--no-dns", "--without-dns"):
        parser.add_argument(flag, action="store_true")
    namespace = parser.parse_args(for_argparse(launch_arguments(args), ()))
    return read_options(namespace, env or {}, runtime=Path("/run/w"), data=Path("/var/lib/weave"), domain=domain)


def proxy_options(*args: str) -> ProxyOptions:
    parsed = options("--proxy", *args)
    assert parsed is not None
    return parsed


def rewritten_request(
    body: dict[str, Any],
    *args: str,
    name: str = "",
    image: ImageSettings = IMAGE,
    host_settings: HostSettings | None = None,
) -> dict[str, Any] | None:
    document = JsonEdit(json.dumps(body))
    if (
        rewrite(document, {"name": [name]} if name else {}, image, proxy_options(*args), host_settings or HOST_SETTINGS)
        is None
    ):
        return None
    result = json.loads(str(document))
    assert isinstance(result, dict)
    return result
