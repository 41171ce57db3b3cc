"""Parses the Docker plugin's options from those of `weave launch`, and encodes them as one argument for its process."""

import json
import os
from collections.abc import Iterable, Mapping
from dataclasses import asdict, dataclass, replace
lazy import argparse

from adapters.shared.docker.networks import DRIVERS
from adapters.shared.options.feature import Feature, FeatureOptions
from core.defaults import CONTROL_SOCKET, DOCKER_ADDRESS
from core.types import IPV4
lazy from adapters.shared.options import docker_proxy as docker_options
lazy from adapters.shared.options.feature_context import FeatureContext
lazy from core.config import Config

SOCKETS = "/run/docker/plugins"
"""The directory in which Docker searches for the sockets of plugins."""
DRIVER, NAMED_DRIVER, MESH_DRIVER = DRIVERS
LOCAL, GLOBAL = "local", "global"
STATE = "plugin.json"


@dataclass(frozen=True, slots=True)
class DriverSocket:
    """One network driver, as Docker sees it."""

    name: str
    """Docker's name of the driver."""
    scope: str
    """The scope of its networks: `local` or `global`. Only `local` networks get their addresses from the agent."""
    socket: str
    """Path of its socket."""
    fd: int = -1
    """Descriptor of a socket that already listens there; -1 for none."""


@dataclass(frozen=True, slots=True)
class PluginOptions(FeatureOptions):
    """All options of the plugin."""

    drivers: tuple[DriverSocket, ...]
    """At least one. The default network uses the last one."""
    docker: str
    """The Docker daemon's address, `unix://PATH`; empty if the plugin must not query it."""
    agent: str
    """Path of the agent's control socket."""
    state: str
    """The path of the state file; empty for none."""
    subnet: str = ""
    """The default subnet; empty if the agent assigns no addresses."""
    network: bool = False
    """Create the default network."""
    ip_range: str = ""
    """The IPv4 allocation range."""
    relay_on_default: bool = True
    """Whether containers on the default network get a DNS relay."""
    multicast: bool = False
    """Whether networks without the option have multicast."""
    find_peers: bool = False
    """Connect the agent to the hosts of Docker's swarm."""
    log_level: str = "info"
    """The minimum log level."""

    def adapted(self, config: Config) -> Config:
        """Tell the replica whether containers can join named networks, and whether it will learn their labels."""
        has_plugin = any(driver.name == NAMED_DRIVER for driver in self.drivers)
        return replace(config, has_plugin=has_plugin, identifies_endpoints=bool(self.docker))

    def boot_args(self) -> Iterable[str]:
        """Return the option that makes the plugin wait for Docker at boot."""
        return ("--plugin=true",)

    def directories(self) -> Iterable[str]:
        """Create and return the directories of the sockets."""
        for driver in self.drivers:
            os.makedirs(os.path.dirname(driver.socket), exist_ok=True)
            yield os.path.realpath(os.path.dirname(driver.socket))

    def to_text(self) -> str:
        """Serialise the options for `from_text`."""
        return json.dumps(asdict(self))


def from_text(text: str) -> PluginOptions:
    """Parse the output of `to_text`."""
    values = json.loads(text)
    drivers = tuple(DriverSocket(**driver) for driver in values.pop("drivers"))
    return PluginOptions(drivers, **values)


class DockerPlugin(Feature):
    """The Docker network plugin, as a launch feature."""

    state_files = (STATE,)

    def add_options(self, parser: argparse.ArgumentParser) -> None:
        """Add the plugin's options to those of `weave launch`."""
        add = parser.add_argument
        add(
            "--plugin",
            choices=("true", "false"),
            help="run the Docker network plugin, for `docker run --net=weave` (true if Docker is running)",
        )
        add(
            "--plugin-dns",
            choices=("true", "false"),
            help="resolve the names on other hosts in containers on the Docker network `weave` (true)",
        )
        for option, driver in (("--plugin-socket", DRIVER), ("--plugin-mesh-socket", MESH_DRIVER)):
            path = f"{SOCKETS}/{driver}.sock"
            add(option, metavar="PATH", default=path, help=f"socket of the network driver `{driver}` ({path})")

    def read_options(
        self, parsed: argparse.Namespace, env: Mapping[str, str], context: FeatureContext
    ) -> PluginOptions | None:
        """Return the options of the plugin; None for no plugin."""
        runtime, config = context.runtime, context.config
        docker = docker_options.daemon(parsed, env, runtime)
        if docker.startswith("tcp://") and docker_options.is_there(DOCKER_ADDRESS):
            # The plugin talks only to the local Docker daemon, on its Unix socket.
            docker = docker_options.daemon(parsed, {**env, "DOCKER_HOST": DOCKER_ADDRESS}, runtime)
        subnet = next((str(subnet) for subnet in config.subnets if subnet.family == IPV4), "")
        parts = () if config.universe is None else config.universe.parts
        is_local = docker.startswith("unix://")
        if parsed.plugin == "false" or not (parsed.plugin == "true" or (is_local and docker_options.is_there(docker))):
            return None
        return PluginOptions(
            drivers=(
                DriverSocket(DRIVER, GLOBAL, parsed.plugin_socket),
                *_named_driver(parsed.plugin_mesh_socket),
                DriverSocket(MESH_DRIVER, LOCAL, parsed.plugin_mesh_socket),
            ),
            docker=docker if is_local else "",
            agent=str(runtime / CONTROL_SOCKET),
            state=str(context.data / STATE),
            subnet=subnet,
            network=bool(subnet),
            ip_range=next((str(part) for part in parts if part.family == IPV4), ""),
            relay_on_default=parsed.plugin_dns != "false",
            log_level=context.level,
        )


def _named_driver(mesh_socket: str) -> tuple[DriverSocket, ...]:
    """Return the driver `weavenet`; none if the drivers were renamed, as for a second agent of one Docker daemon."""
    directory, name = os.path.split(mesh_socket)
    path = os.path.join(directory, f"{NAMED_DRIVER}.sock")
    return (DriverSocket(NAMED_DRIVER, LOCAL, path),) if name == f"{MESH_DRIVER}.sock" else ()
