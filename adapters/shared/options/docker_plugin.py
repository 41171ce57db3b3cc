"""The options of the Docker plugin: read from those of `weave launch`, and passed to its process as one argument."""

from __future__ import annotations

import argparse
import json
import os
from collections.abc import Iterable, Mapping
from dataclasses import asdict, dataclass

from adapters.shared.options import docker_proxy as docker_options
from adapters.shared.options.feature import Feature, FeatureContext, FeatureOptions
from core.defaults import DOCKER_ADDRESS
from core.types import IPV4

SOCKETS = "/run/docker/plugins"
"""The directory in which Docker searches for the sockets of plugins."""
DRIVER, MESH_DRIVER = "weave", "weavemesh"
LOCAL, GLOBAL = "local", "global"
STATE = "plugin.json"


@dataclass(frozen=True, slots=True)
class DriverSocket:
    """One network driver, as Docker sees it."""

    name: str
    """Docker's name of the driver."""
    scope: str
    """The scope of its networks in Docker: `local` or `global`. Only `local` ones get their addresses from the
    agent."""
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
    """Address of the Docker daemon, `unix://PATH`; empty if the plugin must not ask it."""
    agent: str
    """Path of the agent's control socket."""
    state: str
    """Path of the file for options of networks; empty for none."""
    subnet: str = ""
    """The default subnet; empty if the agent assigns no addresses."""
    network: bool = False
    """Create the default network."""
    domain: str = ""
    """The weave domain, with the dot at its end; empty for no names."""
    multicast: bool = False
    """Whether networks without the option have multicast."""
    find_peers: bool = False
    """Connect the agent to the hosts of Docker's swarm."""
    log_level: str = "info"
    """The least important level that is logged."""

    def boot_args(self) -> Iterable[str]:
        """Return the option that has the plugin wait for Docker."""
        return ("--plugin=true",)

    def directories(self) -> Iterable[str]:
        """Return those of the sockets, after making them."""
        for door in self.drivers:
            os.makedirs(os.path.dirname(door.socket), exist_ok=True)
            yield os.path.realpath(os.path.dirname(door.socket))

    def to_text(self) -> str:
        """Return a text for `from_text`."""
        return json.dumps(asdict(self))


def from_text(text: str) -> PluginOptions:
    """Read what `to_text` has written."""
    values = json.loads(text)
    drivers = tuple(DriverSocket(**driver) for driver in values.pop("drivers"))
    return PluginOptions(drivers, **values)


class DockerPlugin(Feature):
    """Makes Docker's own networks of ours."""

    state_files = (STATE,)

    def add_options(self, parser: argparse.ArgumentParser) -> None:
        """Add them."""
        add = parser.add_argument
        add(
            "--plugin",
            choices=("true", "false"),
            help="run the Docker network plugin, for `docker run --net=weave` (true if Docker is running)",
        )
        add("--plugin-socket", metavar="PATH", default=f"{SOCKETS}/{DRIVER}.sock", help=argparse.SUPPRESS)
        add("--plugin-mesh-socket", metavar="PATH", default=f"{SOCKETS}/{MESH_DRIVER}.sock", help=argparse.SUPPRESS)

    def read_options(
        self, asked: argparse.Namespace, env: Mapping[str, str], around: FeatureContext
    ) -> PluginOptions | None:
        """Return the options of the plugin; None for no plugin."""
        runtime, config = around.runtime, around.config
        docker = docker_options.daemon(asked, env, runtime)
        if docker.startswith("tcp://") and docker_options.is_there(DOCKER_ADDRESS):
            # It talks to the Docker daemon of this host only, and only at its Unix socket.
            docker = docker_options.daemon(asked, {**env, "DOCKER_HOST": DOCKER_ADDRESS}, runtime)
        subnet = next((str(subnet) for subnet in config.subnets if subnet.family == IPV4), "")
        is_here = docker.startswith("unix://")
        if asked.plugin == "false" or not (asked.plugin == "true" or (is_here and docker_options.is_there(docker))):
            return None
        return PluginOptions(
            drivers=(
                DriverSocket(DRIVER, GLOBAL, asked.plugin_socket),
                DriverSocket(MESH_DRIVER, LOCAL, asked.plugin_mesh_socket),
            ),
            docker=docker if is_here else "",
            agent=str(runtime / "control.sock"),
            state=str(around.data / STATE),
            subnet=subnet,
            network=bool(subnet),
            domain="" if asked.no_dns else config.domain,
            log_level=around.level,
        )
