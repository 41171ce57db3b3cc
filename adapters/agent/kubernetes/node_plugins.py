"""Keeps the CNI plugin installed where the container runtime finds it, and the network configuration up to date.

Packages can add or remove plugin directories and the standard `portmap` plugin, so the agent checks every few seconds.
If the configuration refers to a missing `portmap`, no pod starts; if it omits `portmap`, `hostPort` is ignored. Other
programs append plugins to the configuration, and each of those must support the CNI versions that it offers.

An agent that does not run in a pod leaves the installation to `weave setup-cni`.
"""

import asyncio
import os
from collections.abc import Callable, Collection, Iterator, Mapping
from pathlib import Path

from adapters.agent.kubernetes.container_runtime import Runtime, find_runtime, node_path
from adapters.agent.part import AgentPart
from adapters.agent.runtimes.cni import install
from adapters.agent.runtimes.cni.install import NETWORK, OTHER_PLUGINS, PLUGIN, InstallError
from adapters.shared.options.settings import runtime_directory
from core.health.diagnostic import ReportedProblem, alarm
from core.health.problems import Problem
from core.ordered_set import OrderedSet

HOST = "/host"
"""The manifest mounts the node's `/usr` below this."""
CHECK_S = 3.0


def plugin_directories(env: Mapping[str, str], root: str = "") -> list[Path]:
    """Return the default plugin directory, and those of distributions that exist under a root (`HOST` by default)."""
    others = (Path(root or HOST, directory.lstrip("/")) for directory in OTHER_PLUGINS)
    return [install.plugin_directory(env), *filter(os.path.isdir, others)]


class NodePlugins(AgentPart):
    """The files of one node that its container runtime reads."""

    def __init__(self, env: Mapping[str, str], with_host_port: Callable[[], Collection[str]]) -> None:
        """`with_host_port` names the pods that need `portmap`."""
        self._env = env
        self._with_host_port = with_host_port
        self._is_pod = os.path.isdir(f"{HOST}/usr")
        self._networks = Path(install.NETWORKS)
        self._runtime: Runtime | None = None
        self._installed: OrderedSet[Path] = OrderedSet()
        self._written_for: object = None
        """The configuration and the plugins at the last update."""
        self._problem = self._port_problem = self._version_problem = ""
        self._is_offered = asyncio.Event()

    def problems(self) -> Iterator[ReportedProblem]:
        """Yield why pod networking or `hostPort` does not work."""
        if self._problem:
            yield alarm(Problem.KUBERNETES_CNI, self._problem)
        elif self._port_problem and (pods := self._with_host_port()):
            more = f" and of {len(pods) - 1} more pods" if len(pods) > 1 else ""
            message = f"the hostPort of {min(pods)}{more} does nothing:"
            advice = f"{self._port_problem}, and restart the pods"
            yield alarm(Problem.KUBERNETES_CNI, message, advice, subject=min(pods))

    async def offer(self) -> None:
        """Write the files for the first time, which lets pods start. Raises: InstallError."""
        await asyncio.to_thread(self._update)
        install.mark_ready(runtime_directory(self._env))
        self._is_offered.set()

    async def run(self) -> None:
        """Keep the files up to date from then on, until cancelled."""
        await self._is_offered.wait()
        while True:
            await asyncio.sleep(CHECK_S)
            try:
                await asyncio.to_thread(self._update)
            except (InstallError, OSError) as error:
                self._problem = f"the network configuration of pods is out of date: {error}"

    def _update(self) -> None:
        """Inspect the node, and update the files that are out of date. Raises: InstallError."""
        failures = list(self._install()) if self._is_pod else []
        if self._is_pod and (self._runtime is None or not self._runtime.process.exists()):
            self._runtime = find_runtime() or self._runtime
        before = install.read_network(self._networks)
        paths = map(self._find, ("portmap", *(str(plugin.get("type")) for plugin in before["plugins"])))
        state = (before, [(path, path.stat().st_ctime_ns) for path in paths if path])
        if state != self._written_for:
            self._version_problem = install.update_network(self._networks, self._find)
            self._written_for = state
        portmap = self._find("portmap")
        named = [str(plugin.get("type")) for plugin in install.read_network(self._networks)["plugins"]]
        directories = " or ".join(self._runtime.plugins) if self._runtime else str(install.plugin_directory(self._env))
        advice = (
            f"add portmap to {self._networks / NETWORK}" if portmap else f"install the plugin portmap in {directories}"
        )
        self._port_problem = "" if "portmap" in named else advice
        lack = self._missing(named, directories) or self._version_problem
        self._problem = "; ".join((f"new pods get no network: {lack}", *failures)) if lack else ""

    def _install(self) -> Iterator[str]:
        """Install the plugin where it is missing or outdated; yield the errors. A read-only `/usr` may be harmless."""
        for directory in plugin_directories(self._env):
            if directory not in self._installed or not os.path.exists(directory / PLUGIN):
                try:
                    install.install_plugin(directory)
                    self._installed.add(directory)
                except InstallError as error:
                    yield str(error)

    def _find(self, name: str) -> Path | None:
        """Return the plugin that the runtime would run.

        In a pod, an unknown runtime is assumed to search only the default directory.
        """
        if self._runtime is not None:
            return self._runtime.find(name)
        directories = plugin_directories(self._env)[:1] if self._is_pod else plugin_directories(self._env, "/")
        return next(filter(os.path.isfile, (directory / name for directory in directories)), None)

    def _missing(self, named: list[str], directories: str) -> str:
        """Return what the runtime cannot find, and the remedy; empty if nothing is missing."""
        runtime = self._runtime
        if self._find(PLUGIN) is None:
            advice = "use that path for the manifest's 'plugins' volume" if self._is_pod else "run 'weave setup-cni'"
            return f"the container runtime looks for plugins in {directories}, and {PLUGIN} is not there; {advice}"
        if runtime is None or not named:
            return ""
        missing = [name for name in named if runtime.find(name) is None]
        if missing:
            advice = "install it, or remove it from that file"
            return f"{NETWORK} names the plugin {missing[0]}, which is not in {directories}; {advice}"
        if not os.path.exists(node_path(f"{runtime.networks}/{NETWORK}")):
            advice = "use that path for the manifest's 'networks' volume"
            return f"{runtime.name} looks for networks in {runtime.networks}, and {NETWORK} is not there; {advice}"
        return ""
