"""The commands `weave setup`, `setup-cni` and `setup-podman`: prepare a host for the agent and container runtimes."""

import os
import sys
from pathlib import Path

from adapters.agent.runtimes.cni import install as cni
from adapters.agent.runtimes.netavark import install as netavark
from adapters.agent.wiring import host
from adapters.shared.command_line import Failure, show


def setup(_args: list[str]) -> int:
    """Check the prerequisites of `weave launch`; there are no images to pull. Raises: Failure."""
    missing = host.lacking()
    if missing:
        raise Failure("\n".join(missing))
    print(
        "This host meets all requirements; there is nothing to download. Next: weave launch --secure", file=sys.stderr
    )
    return 0


def setup_cni(args: list[str]) -> int:
    """Install the CNI plugin and its network configuration and print their paths, or remove both. Raises: Failure."""
    plugins, networks = cni.plugin_directory(os.environ), Path(cni.NETWORKS)
    try:
        if args:
            cni.remove_network(networks)
            cni.remove_plugin(plugins)
            return 0
        paths = (
            cni.install_plugin(plugins),
            cni.write_network(networks, plugins, os.environ.get("WEAVE_RUNTIME_DIR", "")),
        )
    except cni.InstallError as error:
        raise Failure(str(error)) from error
    show("".join(f"{path}\n" for path in paths))
    return 0


def setup_podman(args: list[str]) -> int:
    """Install the netavark plugin and Podman's network `weave` and print their paths, or remove both.

    Raises: Failure.
    """
    directories = Path(netavark.PLUGINS), Path(netavark.NETWORKS)
    try:
        if args:
            netavark.remove(*directories)
            return 0
        paths = netavark.install(*directories, os.environ.get("WEAVE_RUNTIME_DIR", ""))
    except cni.InstallError as error:
        raise Failure(str(error)) from error
    show("".join(f"{path}\n" for path in paths))
    return 0
