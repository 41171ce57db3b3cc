"""Runs Compose and Docker for `weave compose-up`, in the current directory. Every error is a `Failure`."""

import contextlib
import copy
import io
import json
import os
import re
import subprocess
from collections.abc import Collection, Iterator, Sequence
from functools import cached_property
from typing import Any, NamedTuple
from urllib.parse import quote

from adapters.command.docker_queries import TIMEOUT_S, send_request
from adapters.shared.command_line import Failure
from adapters.shared.docker.client import DockerError, Missing
from adapters.shared.docker.container import DockerContainer, Json, parse_container
from adapters.shared.docker.gateway_bridge import options_of
from adapters.shared.docker.storage import Volume
from adapters.tools.compose import docker_client
from adapters.tools.compose.child_output import run_shown
from adapters.tools.compose.config import ComposeError, Fields, read_config
from adapters.tools.compose.project import Project, unescaped
from adapters.tools.compose.situation import DockerNetwork, Image
from adapters.tools.compose.slow_paths import real_paths
from core.defaults import COMPOSE_PREFIX, COMPOSE_PROJECT, COMPOSE_WORKING_DIR, DOCKER_ADDRESS

OLDEST, WITH_ENDPOINT_OPTIONS = (2, 26), (2, 27, 1)
PLUGIN_S = 120.0
"""The timeout for changes to networks. Docker may wait a minute for a plugin before it reports the error."""
GUARD_VARIABLE = "WEAVE_GUARD"
"""Only this command sets it, so a file that requires it makes every other run of Compose fail."""


class Compose:
    """The installed Compose."""

    def __init__(self) -> None:
        self._unset: Collection[str] = ()
        found = "it is not installed"
        plugin = docker_client.compose_plugin()
        for self._program in (*([(plugin,)] if plugin else []), ("docker", "compose"), ("docker-compose",)):
            with contextlib.suppress(Failure):
                self.version = text = run(*self._program, "version", "--short").strip()
                # Some builds of current versions print `dev`.
                version = tuple(map(int, re.findall(r"(?:^v?|\.)(\d+)\b", text)[:3])) or WITH_ENDPOINT_OPTIONS
                self.has_endpoint_options = version >= WITH_ENDPOINT_OPTIONS
                if version >= OLDEST:
                    return
                found = f"this host has {text}"
        raise Failure(
            f"Compose 2.26 or later is required, but {found}: install docker-compose-plugin from Docker's repository "
            "(https://docs.docker.com/compose/install/linux/), or see 'weave help compose-override'"
        )

    def __call__(self, files: Sequence[str], *args: str, is_shown: bool = True, stdin: str = "") -> str:
        """Run a command on these files. Unlike `-f`, the variable does not change which `.env` Compose reads."""
        env = {"COMPOSE_FILE": "\n".join(files), "COMPOSE_PATH_SEPARATOR": "\n"} if files else {}
        return run(
            *self._program, *args, is_shown=is_shown, stdin=stdin, unset=self._unset, **env, **{GUARD_VARIABLE: "1"}
        )

    def without(self, variables: Collection[str]) -> Compose:
        """Return a Compose that does not inherit these environment variables."""
        compose = copy.copy(self)
        compose._unset = variables
        return compose

    def config(self, files: Sequence[str], *options: str, stdin: str = "") -> Fields:
        """Return the project that these files describe."""
        text = self(files, *options, "config", "--format=json", is_shown=False, stdin=stdin)
        try:
            return dict(read_config(io.BytesIO(text.encode())))
        except (ComposeError, TypeError, ValueError) as error:
            raise Failure(f"the output of 'docker compose config' is unusable: {error}") from None

    def variables(self, *names: str) -> list[str]:
        """Return the values of variables, as Compose reads them from the environment and `.env`."""
        service = {"image": "none", "labels": {name: f"${{{name}-}}" for name in names}}
        config = self.config((), "--file=-", stdin=json.dumps({"name": "variables", "services": {"all": service}}))
        return [unescaped(config["services"]["all"]["labels"][name]) for name in names]

    def hashes(self, files: Sequence[str], services: Collection[str]) -> Iterator[list[str]]:
        """Yield values that the label `config-hash` may have on the containers of unchanged services, in two runs."""
        args = ("config", f"--hash={','.join(services)}", *services)
        yield self(files, *args, is_shown=False).split()[1::2]
        # Some versions omit `env_file` from the hash that they print, unless it is already resolved.
        resolved = self(files, "config", *services, is_shown=False)
        yield self((), "--file=-", *args, is_shown=False, stdin=resolved).split()[1::2]


class DaemonInfo(NamedTuple):
    """The daemon's settings."""

    directory: str
    is_in_swarm: bool


class Daemon:
    """The Docker daemon that Compose uses."""

    def __init__(self) -> None:
        context = ("docker", "context", "inspect", "--format={{.Endpoints.docker.Host}}")
        default = DOCKER_ADDRESS if docker_client.has_default_context() else ""
        self.address = os.environ.get("DOCKER_HOST") or default or run(*context).strip()
        # `send_request` refuses a TCP address of another host.
        if not self.address.startswith(("unix://", "tcp://")):
            raise Failure(
                f"Docker at {self.address} is remote, and this command acts only on its own host: run it there, or "
                "unset DOCKER_HOST and run 'docker context use default'"
            )

    @cached_property
    def info(self) -> DaemonInfo:
        """The daemon's settings."""
        info = self._get("/info")
        return DaemonInfo(info["DockerRootDir"], is_in_swarm=info["Swarm"]["LocalNodeState"] != "inactive")

    def command(self, *args: str) -> None:
        """Run the Docker client."""
        run("docker", *args)

    def networks(self) -> dict[str, DockerNetwork]:
        """Return all networks by name."""
        return {it["Name"]: _network(it) for it in self._get("/networks")}

    def network_details(self, name: str) -> Json:
        """Return what `docker network inspect` shows; empty if the network does not exist."""
        return self._get(f"/networks/{name}") or {}

    def create_network(self, request: Json) -> None:
        """Create a network, given the body of the API request."""
        try:
            send_request(self.address, "POST", "/networks/create", request, limit_s=PLUGIN_S)
        except DockerError as error:
            raise Failure(f"cannot create the network {request['Name']}: {error}") from error

    def volumes(self) -> dict[str, Volume]:
        """Return all volumes by name."""
        volumes = self._get("/volumes")["Volumes"] or ()
        return {it["Name"]: Volume(it["Name"], it["Driver"], it.get("Options") or {}) for it in volumes}

    def containers(self, project: str, networks: Collection[str] = (), directory: str = "") -> list[DockerContainer]:
        """Return the containers of a project, and all others on these networks or from this real directory."""
        items, idents = self._get("/containers/json?all=1"), []
        real = real_paths((item["Labels"] or {}).get(COMPOSE_WORKING_DIR, "") for item in items) if directory else {}
        for item in items:
            labels = item["Labels"] or {}
            is_from_directory = real.get(labels.get(COMPOSE_WORKING_DIR, "")) == directory
            is_on_network = any(name in networks for name in item["NetworkSettings"]["Networks"] or ())
            if labels.get(COMPOSE_PROJECT) == project or is_on_network or is_from_directory:
                idents.append(item["Id"])
        inspected = (self._get(f"/containers/{ident}/json") for ident in idents)
        return [parse_container(item) for item in inspected if item]

    def images(self, project: Project) -> dict[str, Image]:
        """Return the image of each service whose image is on this host."""
        images = {name: self.image(name) for name in dict.fromkeys(it.image for it in project.services.values())}
        return {name: image for name, service in project.services.items() if (image := images[service.image])}

    def image(self, reference: str) -> Image | None:
        """Return an image by its name or ID; None if it is not on this host."""
        fields = self._get(f"/images/{reference}/json")
        return parse_image(fields) if fields else None

    def trial_network(self, settings: Json) -> DockerNetwork:
        """Create, inspect and remove a network. One that an interrupted command has left is replaced."""
        name = "weave-compose-trial"
        if name in self.networks():
            self._remove_network(name)
        self.create_network({"Name": name, "CheckDuplicate": True, **settings})
        try:
            return self.networks()[name]
        finally:
            self._remove_network(name)

    def _remove_network(self, name: str) -> None:
        try:
            send_request(self.address, "DELETE", f"/networks/{name}", limit_s=PLUGIN_S)
        except DockerError as error:
            raise Failure(f"cannot remove the network {name}: {error}") from error

    def _get(self, path: str) -> Any:  # arbitrary JSON
        """Return the response to a query; None if its object does not exist."""
        try:
            return send_request(self.address, "GET", quote(path, safe="/?=:@"), limit_s=TIMEOUT_S)
        except Missing:
            return None
        except DockerError as error:
            raise Failure(str(error)) from error


def parse_image(fields: Json) -> Image:
    """Parse what `docker image inspect` shows. Docker mounts `VOLUME /data/` at `/data`."""
    volumes = (fields.get("Config") or {}).get("Volumes") or ()
    layers = (fields.get("RootFS") or {}).get("Layers") or ()
    repo_digests = fields.get("RepoDigests") or ()
    return Image(fields["Id"], tuple(map(os.path.normpath, volumes)), tuple(layers), tuple(repo_digests))


def _network(fields: Json) -> DockerNetwork:
    key = (fields.get("Labels") or {}).get(f"{COMPOSE_PREFIX}network", "")
    return DockerNetwork(fields["Id"], fields["Driver"], options_of(fields), key)


def run(*command: str, is_shown: bool = False, stdin: str = "", unset: Collection[str] = (), **env: str) -> str:
    """Run a program, and return its output unless that is shown."""
    environment = {name: value for name, value in os.environ.items() if name not in unset} | env
    try:
        if is_shown:
            status = run_shown(command, stdin, environment)
            output, reason = "", "fix the error above, and repeat this command"
        else:
            result = subprocess.run(
                command, input=stdin, capture_output=True, env=environment, encoding="utf-8", errors="replace"
            )
            status, output, reason = result.returncode, result.stdout, result.stderr.strip()
    except OSError as error:
        raise Failure(f"cannot run {command[0]}: {error.strerror}") from error
    if status:
        raise Failure(f"'{' '.join(command)}' failed: {reason}")
    return output
