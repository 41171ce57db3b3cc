"""Installs the CNI plugin binary, and writes the network configuration through which container runtimes find it.

On a Kubernetes node the agent does this (`adapters/agent/kubernetes/node_plugins.py`); elsewhere `weave setup-cni`
does. To uninstall, remove the configuration before the binary, so that no runtime tries to execute a missing plugin.
"""

import json
import os
import platform
import subprocess
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

from adapters.shared.atomic_file import atomic_write

BINARY_DIRECTORY = Path(__file__).parent / "binary"
PLUGIN = "weave-net"
PLUGINS = "/opt/cni/bin"
"""The directory of CNI plugins, unless WEAVE_CNI_PLUGIN_DIR overrides it."""
NETWORKS = "/etc/cni/net.d"
"""Directory of network configurations. Runtimes take the first file by name."""
NETWORK = "10-weave.conflist"
OLD_NETWORKS = ("10-weave.conf",)
"""The files of early Weave Net versions, which would sort first and take precedence."""
CAPABILITIES = {"ips": True, "mac": True, "bandwidth": True}
"""weavenet implements `bandwidth` itself, because the standard plugin conflicts with its eBPF programs."""
PORTMAP = {"type": "portmap", "capabilities": {"portMappings": True}, "snat": True}
READY = "cni.ready"
"""A marker file next to the agent's socket, which the plugin binary checks for STATUS."""
OTHER_PLUGINS = ("/usr/lib/cni", "/usr/libexec/cni")
"""Where Debian and Fedora keep the standard plugins."""
OLDEST_RUNTIME = "0.4.0"
"""The CNI version for runtimes that read only `cniVersion`; containerd 1.4 supports no later one."""
VERSIONS = ("0.3.1", OLDEST_RUNTIME, "1.0.0", "1.1.0")
"""Runtimes that read `cniVersions` use the newest of these that they support."""
OLD_VERSIONS = VERSIONS[:2]
"""Assumed for a plugin that does not report its versions."""
VERSION_TIMEOUT_S = 5.0
"""The timeout for a plugin's response to VERSION."""

FindPlugin = Callable[[str], Path | None]
"""Returns the plugin of a name that the runtime would run; None if there is none."""


class InstallError(Exception):
    """The plugin cannot be installed; the message gives the reason and the remedy."""


def plugin_directory(env: Mapping[str, str]) -> Path:
    """Return the directory of CNI plugins."""
    return Path(env.get("WEAVE_CNI_PLUGIN_DIR") or PLUGINS)


def install_plugin(directory: Path) -> Path:
    """Install or replace the plugin without disturbing running invocations; return its path. Raises: InstallError."""
    source = BINARY_DIRECTORY / f"{PLUGIN}-{platform.machine()}"
    try:
        data = source.read_bytes()
    except OSError as error:
        raise InstallError(
            f"the CNI plugin is not available for {platform.machine()}, only for x86_64 and aarch64"
        ) from error
    target = directory / PLUGIN
    replace_file(target, data, 0o755)
    return target


def write_network(directory: Path, plugins: Path, runtime: str = "") -> Path:
    """Call `update_network` with the plugins in `plugins` and those of the distribution. Raises: InstallError."""

    def find(name: str) -> Path | None:
        return next(filter(os.path.isfile, (Path(path, name) for path in (plugins, *OTHER_PLUGINS))), None)

    update_network(directory, find, runtime)
    return directory / NETWORK


def update_network(directory: Path, find: FindPlugin, runtime: str = "") -> str:
    """Write the network configuration; return why runtimes cannot use it, or an empty string.

    In a file that the user has edited, only `cniVersions` is changed: it loses the versions that a chained plugin does
    not support. `runtime` is the directory of the agent's socket, if it is not the default. Raises: InstallError.
    """
    target, network = directory / NETWORK, read_network(directory)
    desired, problem = json.loads(network_text(runtime, find("portmap"))), ""
    if target.exists() and _without_portmap(network) != _without_portmap(desired):
        names = (str(plugin.get("type")) for plugin in network["plugins"] if plugin.get("type") != PLUGIN)
        desired, problem = _narrowed(network, {name: _versions_of(path) for name in names if (path := find(name))})
    if desired != network:
        replace_file(target, _text(desired).encode(), 0o644)
    _remove(directory, *OLD_NETWORKS)
    return problem


def read_network(directory: Path) -> dict[str, Any]:  # unvalidated user input
    """Return the network configuration; one without plugins if it is missing or broken."""
    try:
        network = json.loads((directory / NETWORK).read_bytes())
        return {**network, "plugins": [dict(plugin) for plugin in network["plugins"]]}
    except OSError, ValueError, LookupError, TypeError, RecursionError:
        return {"plugins": []}


def mark_ready(runtime: Path) -> None:
    """Make STATUS succeed until the next reboot, even while the agent is down. Raises: InstallError."""
    replace_file(runtime / READY, b"", 0o600)


def remove_network(directory: Path) -> None:
    """Remove the network configuration, so that runtimes stop attaching new containers. Raises: InstallError."""
    _remove(directory, NETWORK, *OLD_NETWORKS)


def remove_plugin(directory: Path) -> None:
    """Remove the plugin. Raises: InstallError."""
    _remove(directory, PLUGIN)


def network_text(runtime: str, portmap: Path | None) -> str:
    """Return the network configuration; `portmap` is the plugin for published ports, if it is installed.

    Only CNI versions that `portmap` supports are listed. With 1.1.0, a runtime sends STATUS to every plugin in the
    chain; an older `portmap` would return an error, and the node would never become ready.
    """
    first: dict[str, object] = {"type": PLUGIN, "hairpinMode": True, "capabilities": CAPABILITIES}
    if runtime:
        # Runtimes run the plugin with their own environment, which lacks WEAVE_RUNTIME_DIR.
        first["weaveRuntimeDir"] = runtime
    plugins = [first]
    if portmap is not None:
        plugins.append(PORTMAP)
    supported = VERSIONS if portmap is None else _versions_of(portmap) or OLD_VERSIONS
    versions = [version for version in VERSIONS if version in (OLDEST_RUNTIME, *supported)]
    return _text({"cniVersion": OLDEST_RUNTIME, "cniVersions": versions, "name": "weave", "plugins": plugins})


def _text(network: Mapping[str, Any]) -> str:
    return json.dumps(network, indent=4) + "\n"


def _narrowed(network: dict[str, Any], supported: Mapping[str, tuple[str, ...]]) -> tuple[dict[str, Any], str]:
    """Return a configuration that offers only versions that all plugins support, and the problem that remains.

    `supported` has the result of `_versions_of` for each plugin. Runtimes use the newest version on offer.
    """
    version, offered = network.get("cniVersion"), network.get("cniVersions")
    common = []
    if isinstance(offered, list):
        common = [item for item in offered if all(item in (known or OLD_VERSIONS) for known in supported.values())]
        network = {**network, "cniVersions": common}
    newest = max(map(str, filter(None, (version, *common))), default="")
    for name, known in supported.items():
        if known and newest and newest not in known:
            advice = "upgrade the plugin, or change cniVersion and cniVersions in that file"
            return (
                network,
                f"{NETWORK} requests CNI {newest}, but the plugin {name} supports {' '.join(known)}; {advice}",
            )
    return network, ""


def _without_portmap(network: Mapping[str, Any]) -> dict[str, Any]:
    """Return the parts of a configuration that do not depend on `portmap`."""
    return {**network, "cniVersions": None, "plugins": [plugin for plugin in network["plugins"] if plugin != PORTMAP]}


def _versions_of(plugin: Path) -> tuple[str, ...]:
    """Return the CNI versions that a plugin supports; none if it cannot be run here."""
    try:
        result = subprocess.run(
            (plugin,),
            env={"CNI_COMMAND": "VERSION"},
            input=b"{}",
            capture_output=True,
            timeout=VERSION_TIMEOUT_S,
            check=True,
        )
        return tuple(map(str, json.loads(result.stdout)["supportedVersions"]))
    except OSError, subprocess.SubprocessError, ValueError, LookupError, TypeError:
        return ()


def _remove(directory: Path, *names: str) -> None:
    try:
        for name in names:
            (directory / name).unlink(missing_ok=True)
    except OSError as error:
        raise InstallError(f"cannot remove {error.filename}: {error.strerror}") from error


def replace_file(target: Path, data: bytes, mode: int) -> None:
    """Replace a file atomically, creating its directory if needed. Raises: InstallError."""
    try:
        target.parent.mkdir(parents=True, exist_ok=True)
        atomic_write(target, data, mode)
    except OSError as error:
        raise InstallError(f"cannot write {target}: {error.strerror}") from error
