"""Finds the directories in which the node's container runtime looks for CNI plugins and network configurations.

The files in `/etc` may not apply, because k3s, k0s and Docker each run containerd with their own configuration. This
module therefore finds the process that started the agent's pod, and reads that process's configuration files.

Source: containerd-config.toml(5), docs/cri/config.md of containerd, crio.conf(5).
"""

import os
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path, PurePath
from typing import Any

from adapters.agent.runtimes.cni.install import NETWORKS, PLUGINS
from adapters.shared.bounded_toml import parse_toml

PROCESSES = Path("/proc")
CONTAINERD_SOCKET = "/run/containerd/containerd.sock"
CRI_PLUGINS = ("cri", "io.containerd.grpc.v1.cri", "io.containerd.cri.v1.runtime")
"""The plugins that hold the `cni` table in versions 1 to 4 of containerd's configuration."""
GRPC_PLUGIN = "io.containerd.server.v1.grpc"
"""Has the address of the socket since version 4 of the configuration (containerd 2.3), instead of the table `grpc`."""
STEPS_MAX = 256
"""The maximum number of path components, including those of symbolic links."""

Table = dict[str, Any]  # arbitrary TOML


@dataclass(frozen=True, slots=True)
class Runtime:
    """A running container runtime."""

    name: str
    process: Path
    """Its directory in `/proc`."""
    plugins: tuple[str, ...]
    """The node directories that it searches for plugins."""
    networks: str
    """The node directory that it searches for network configurations."""

    def find(self, name: str) -> Path | None:
        """Return the plugin that it would run; None if it finds none."""
        paths = (node_path(f"{directory}/{name}") for directory in self.plugins)
        return next(filter(os.path.isfile, paths), None)


def find_runtime() -> Runtime | None:
    """Return the runtime of the agent's pod; None if it is unknown, or its files are unreadable. O(processes)."""
    for process in PROCESSES.glob("[0-9]*"):
        try:
            read = {b"containerd\n": _containerd, b"crio\n": _crio}.get((process / "comm").read_bytes())
            # Pods may have runtimes of their own.
            if read is not None and (process / "ns/net").samefile(PROCESSES / "self/ns/net"):
                # containerd's shim has the socket on its command line. Under CRI-O the parent is another program.
                runtime = read(process, _option(_cmdline(PROCESSES / str(os.getppid())), "-address"))
                if runtime is not None:
                    return runtime
        except OSError, ValueError, TypeError, AttributeError, RecursionError:
            # The process has exited, or its files have become invalid since it read them.
            continue
    return None


def node_path(path: str) -> Path:
    """Resolve a node path inside the pod. The kernel would resolve symbolic links against the pod's own root."""
    root = here = PROCESSES / "1/root"
    left = list(PurePath(path).parts)
    for _ in range(STEPS_MAX):
        if not left:
            break
        name = left.pop(0)
        if name.startswith("/"):
            here = root
        elif os.path.islink(here / name):
            left[:0] = (here / name).readlink().parts
        else:
            here /= name
    return here


def _containerd(process: Path, socket: str) -> Runtime | None:
    args = _cmdline(process)
    file = PurePath(_option(args, "--config", "-config", "-c") or "/etc/containerd/config.toml")
    tables = _tables([file])
    tables += _tables(file.parent / pattern for table in tables for pattern in table.get("imports", ()))
    address = _option(args, "--address", "-a") or _grpc_address(tables)
    if socket != (address or CONTAINERD_SOCKET):
        return None
    cni = _merged(table.get("plugins", {}).get(name, {}).get("cni", {}) for table in tables for name in CRI_PLUGINS)
    plugins = [cni["bin_dir"]] if cni.get("bin_dir") else cni.get("bin_dirs") or [PLUGINS]
    return Runtime("containerd", process, tuple(map(str, plugins)), str(cni.get("conf_dir") or NETWORKS))


def _grpc_address(tables: Sequence[Table]) -> str:
    """Return the socket in containerd's configuration; empty for the default. Later files override earlier ones."""
    sections = ((table.get("grpc", {}), table.get("plugins", {}).get(GRPC_PLUGIN, {})) for table in tables)
    return str(_merged(section for pair in sections for section in pair).get("address") or "")


def _crio(process: Path, socket: str) -> Runtime | None:
    if socket:
        return None
    args = _cmdline(process)
    file = _option(args, "--config", "-c") or "/etc/crio/crio.conf"
    directory = _option(args, "--config-dir", "-d") or "/etc/crio/crio.conf.d"
    tables = _tables([PurePath(file), PurePath(directory, "*")])
    cni = _merged(table.get("crio", {}).get("network", {}) for table in tables)
    plugins = cni.get("plugin_dirs") or [PLUGINS]
    return Runtime("CRI-O", process, tuple(map(str, plugins)), str(cni.get("network_dir") or NETWORKS))


def _tables(patterns: Iterable[PurePath]) -> list[Table]:
    """Parse the matching files on the node. Raises: OSError, ValueError, RecursionError."""
    names = (
        glob.parent / file.name for glob in patterns for file in sorted(node_path(str(glob.parent)).glob(glob.name))
    )
    return [parse_toml(node_path(str(name)).read_text(encoding="utf-8-sig")) for name in names]


def _merged(tables: Iterable[Table]) -> Table:
    return {name: value for table in tables for name, value in table.items()}


def _cmdline(process: Path) -> list[str]:
    return os.fsdecode((process / "cmdline").read_bytes()).split("\0")


def _option(args: Sequence[str], *names: str) -> str:
    """Return the value of an option in a command line; empty if it is not there."""
    for arg, following in zip(args, (*args[1:], ""), strict=True):
        name, equals, value = arg.partition("=")
        if name in names:
            return value if equals else following
    return ""
