"""Finds and stops Weave Net's daemon on a Kubernetes node, replaces its CNI plugin, and removes its files.

This is part of the node's migration to weavenet. The agent's pod shares the node's PID namespace.

Source: `prog/weave-kube/launch.sh` of Weave Net, and `setup_cni` in its script.
"""

import contextlib
import os
import select
import signal
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from adapters.agent.kubernetes.container_runtime import PROCESSES
from adapters.agent.runtimes.cni import install
from adapters.shared.command_line import Failure
from adapters.shared.pidfd import pidfd_open, pidfd_send_signal
from adapters.shared.weave_net.api import RouterApi
from adapters.shared.weave_net.router_options import RouterOptions

PROGRAM = "/home/weave/weaver"
IPAM_PLUGIN, BINARY_PREFIX = "weave-ipam", "weave-plugin-"
"""Both of Weave Net's CNI plugins are symbolic links to one binary."""
DATABASE = "weave-netdata.db"
STOP_S = 5.0
"""On SIGTERM the router removes its IPsec policies, and exits at once."""
STOCK_PLUGINS = [{"name": "weave", "type": install.PLUGIN, "hairpinMode": True}, install.PORTMAP]


@dataclass(frozen=True, slots=True)
class Router:
    """The router's process."""

    pid: int
    options: RouterOptions

    @property
    def api(self) -> RouterApi:
        """Its HTTP API."""
        host, _, port = self.options.value("http-addr").rpartition(":")
        return RouterApi(f"tcp://{'127.0.0.1' if host in ('', '0.0.0.0') else host}:{port}")

    def stop(self) -> None:
        """Stop it, and wait until it has exited. Raises: Failure, OSError."""
        with contextlib.suppress(ProcessLookupError), open(pidfd_open(self.pid), "rb") as process:
            for number in (signal.SIGTERM, signal.SIGKILL):
                pidfd_send_signal(process.fileno(), number)
                if select.select([process], [], [], STOP_S)[0]:
                    return
            raise Failure(f"Weave Net's router, process {self.pid}, does not exit")


def find_router() -> Router | None:
    """Return the router in the node's network namespace, which is not the migration gateway; None if there is none."""
    for process, args in _processes():
        # A script has its interpreter as the first word.
        if PROGRAM in args[:2]:
            options = RouterOptions(args[args.index(PROGRAM) + 1 :])
            if options.value("http-addr"):
                return Router(int(process.name), options)
    return None


def is_plugin_running(plugins: Path) -> bool:
    """Return whether Weave Net's CNI plugin is serving a request. Ours has replaced it under the same name."""
    for process, args in _processes():
        with contextlib.suppress(OSError):
            is_plugin = any(arg.endswith(f"/{install.PLUGIN}") for arg in args[:2])
            if is_plugin and not (process / "exe").samefile(plugins / install.PLUGIN):
                return True
    return False


def replace_plugin(plugins: Path) -> None:
    """Install our CNI plugin, whose requests wait until the agent runs. Raises: Failure, InstallError."""
    if not (plugins / IPAM_PLUGIN).is_symlink():
        raise Failure(
            f"Weave Net's CNI plugin is not in {plugins}; set its directory as the manifest's volume 'plugins'"
        )
    install.install_plugin(plugins)


def restore_plugin(plugins: Path) -> None:
    """Undo `replace_plugin`. Raises: OSError."""
    if (plugins / IPAM_PLUGIN).is_symlink() and not (plugins / install.PLUGIN).is_symlink():
        link = plugins / f".{install.PLUGIN}.link"
        link.unlink(missing_ok=True)
        link.symlink_to((plugins / IPAM_PLUGIN).readlink())
        link.replace(plugins / install.PLUGIN)


def remove_files(plugins: Path, data: Path) -> None:
    """Remove its binaries and database, and replace its CNI configuration unless that was edited.

    Raises: OSError, InstallError.
    """
    networks = Path(install.NETWORKS)
    if install.read_network(networks)["plugins"] == STOCK_PLUGINS:
        text = install.network_text("", plugins / "portmap")
        install.replace_file(networks / install.NETWORK, text.encode(), 0o644)
    for path in (plugins / IPAM_PLUGIN, *plugins.glob(f"{BINARY_PREFIX}*"), data / DATABASE):
        path.unlink(missing_ok=True)


def _processes() -> Iterator[tuple[Path, list[str]]]:
    """Yield the processes in the node's network namespace, with their command lines."""
    for process in PROCESSES.glob("[0-9]*"):
        try:
            is_here = (process / "ns/net").samefile(PROCESSES / "self/ns/net")
            args = os.fsdecode((process / "cmdline").read_bytes()).split("\0")[:-1]
        except OSError:
            continue
        if is_here:
            yield process, args
