"""Inspects, starts and stops the Docker container in which Weave Net's router (its daemon) runs on this host."""

import os
from collections.abc import Sequence

from adapters.shared.command_line import Failure
from adapters.shared.docker.container import DockerContainer
from adapters.shared.password import VARIABLE
from adapters.shared.weave_net.api import RouterApi, RouterError
from adapters.shared.weave_net.router_options import RouterOptions
from adapters.tools.migration.host import Description, docker, inspect, remove_container, wait_until_empty

START_TIMEOUT_S = 300.0
STOP_TIMEOUT_S = 10
"""On SIGTERM the router removes its IPsec policies and rules, and exits at once."""
PRIVILEGES = ("Privileged", "CapAdd", "SecurityOpt", "MaskedPaths", "ReadonlyPaths", "UsernsMode", "Runtime")


class Router:
    """The container. Methods raise `DockerError` and `Failure`."""

    def __init__(self, description: DockerContainer) -> None:
        self.description = description
        self.name = description.name
        self.options = RouterOptions(description.args)
        pairs = (item.partition("=") for item in description.env)
        self.environment = {name: value for name, _, value in pairs}

    @classmethod
    def find(cls) -> Router | None:
        """Return the router, running or not; None if this host has none."""
        description = inspect(os.environ.get("WEAVE_CONTAINER_NAME") or "weave")
        is_router = description is not None and description.path.endswith("/weaver")
        return cls(description) if description is not None and is_router else None

    @property
    def is_running(self) -> bool:
        """Whether it runs at this moment."""
        description = inspect(self.name)
        return description is not None and description.state.is_running

    @property
    def password(self) -> str:
        """Empty if there is none."""
        return self.options.value("password") or self.environment.get(VARIABLE, "")

    @property
    def restart_policy(self) -> str:
        """As it was when the container was found."""
        return self.description.restart_policy or "no"

    @property
    def api(self) -> RouterApi:
        """Its HTTP API."""
        address = self.options.value("http-addr")
        if not address:
            raise Failure("Weave Net runs without --http-addr, so its state cannot be read; launch it with one")
        if address.startswith("/"):
            return RouterApi(f"unix://{self.host_path(address)}")
        host, _, port = address.rpartition(":")
        return RouterApi(f"tcp://{'127.0.0.1' if host in ('', '0.0.0.0') else host}:{port}")

    def host_path(self, path: str) -> str:
        """Return where a path in the container is on the host."""
        mounts = sorted(self.description.mounts, key=lambda mount: -len(mount.destination))
        for mount in mounts:
            if f"{path}/".startswith(f"{mount.destination}/"):
                return mount.source + path.removeprefix(mount.destination)
        return path

    def set_restart_policy(self, name: str) -> None:
        """Set whether Docker starts it at boot."""
        docker("POST", f"/containers/{self.name}/update", {"RestartPolicy": {"Name": name}})

    def stop(self, sibling: str = "") -> None:
        """Stop it, or a sibling. Unlike Weave Net's `weave stop`, this keeps the Docker network `weave`."""
        docker("POST", f"/containers/{sibling or self.name}/stop?t={STOP_TIMEOUT_S}")

    def start(self) -> None:
        """Start it, and wait until its API responds."""
        docker("POST", f"/containers/{self.name}/start")
        await_api(self.api, self.name)

    def sibling(self, name: str, arguments: Sequence[str], host_config: Description, **config: object) -> None:
        """Create and start another container with this one's image, privileges and environment."""
        privileges = {key: self.description.raw["HostConfig"].get(key) for key in PRIVILEGES}
        environment = {**self.environment, VARIABLE: self.password, "CHECKPOINT_DISABLE": "1"}
        body = {
            "Image": self.description.image,
            "Cmd": list(arguments),
            "Env": [f"{key}={value}" for key, value in environment.items() if value],
            "HostConfig": {**privileges, **host_config},
            **config,
        }
        remove_container(name)
        docker("POST", f"/containers/create?name={name}", body)
        docker("POST", f"/containers/{name}/start")

    def weaveutil(self, *arguments: str) -> None:
        """Run Weave Net's own tool in the host's network namespace."""
        name = f"{self.name}-util"
        try:
            self.sibling(name, arguments, {"NetworkMode": "host"}, Entrypoint=["/usr/bin/weaveutil"])
            status = docker("POST", f"/containers/{name}/wait")["StatusCode"]
        finally:
            remove_container(name)
        if status:
            raise Failure(f"Weave Net's 'weaveutil {' '.join(arguments)}' has exited with status {status}")


def await_api(api: RouterApi, container: str) -> None:
    """Wait until a router that was just started responds. Raises: Failure."""

    def obstacle() -> str:
        description = inspect(container)
        if description is None or not description.state.pid:
            raise Failure(f"Weave Net's router has exited; see 'docker logs {container}'")
        try:
            api.report()
        except RouterError as error:
            return str(error)
        return ""

    if why := wait_until_empty(obstacle, START_TIMEOUT_S):
        raise Failure(f"{why}; see 'docker logs {container}'")
