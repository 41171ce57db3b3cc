"""Installs the netavark plugin and a Podman network named `weave`, for `weave setup-podman`.

Both go into directories that Podman searches by default. The network file is what
`podman network create --driver weave-net weave` would write.
"""

import json
import time
from pathlib import Path

from adapters.agent.runtimes.cni.install import PLUGIN, InstallError, install_plugin, remove_plugin, replace_file

PLUGINS = "/usr/local/libexec/netavark"
"""The first directory in which Podman looks for plugins (`netavark_plugin_dirs` in containers.conf)."""
NETWORKS = "/etc/containers/networks"
"""Podman's networks, one file each."""
NAME = "weave"
ID = "77656176656e6574" * 4
"""The network ID. It only has to differ from those of other networks, which are random."""


def install(plugins: Path, networks: Path, runtime: str) -> tuple[Path, Path]:
    """Install the plugin, and the network unless there is one; return their paths.

    `runtime` is the directory of the agent's socket, if it is not the usual one. Raises: InstallError.
    """
    target = networks / f"{NAME}.json"
    driver = _driver(target)
    if driver not in ("", PLUGIN):
        raise InstallError(
            f"Podman already has a network {NAME} with the driver {driver}: remove it with 'podman network rm {NAME}'"
        )
    plugin = install_plugin(plugins)
    if not driver:
        replace_file(target, network_text(runtime).encode(), 0o644)
    return plugin, target


def remove(plugins: Path, networks: Path) -> None:
    """Remove the network, if it is ours, and the plugin. Raises: InstallError."""
    target = networks / f"{NAME}.json"
    try:
        if _driver(target) == PLUGIN:
            target.unlink(missing_ok=True)
    except OSError as error:
        raise InstallError(f"cannot remove {error.filename}: {error.strerror}") from error
    remove_plugin(plugins)


def network_text(runtime: str) -> str:
    """Return the network as Podman stores it."""
    network = {
        "name": NAME,
        "id": ID,
        "driver": PLUGIN,
        "created": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime()),
        "ipv6_enabled": False,
        "internal": False,
        "dns_enabled": False,
        "options": {"weaveRuntimeDir": runtime} if runtime else {},
        "ipam_options": {"driver": "none"},
    }
    return json.dumps(network, indent=5) + "\n"


def _driver(network: Path) -> str:
    """Return the driver of a network; empty if there is no such network. Raises: InstallError."""
    try:
        return str(json.loads(network.read_bytes())["driver"])
    except FileNotFoundError:
        return ""
    except OSError as error:
        raise InstallError(f"cannot read {network}: {error.strerror}") from error
    except (ValueError, LookupError, TypeError) as error:
        raise InstallError(f"{network} is not a valid Podman network: remove the file") from error
