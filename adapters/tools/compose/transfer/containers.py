"""Inspects and changes containers for a transfer. Every error is a `Failure`."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from adapters.command.docker_queries import TIMEOUT_S, send_request
from adapters.shared.command_line import Failure
from adapters.shared.docker.client import DockerError, Missing
from adapters.shared.docker.container import DockerContainer, Mount, parse_container
from adapters.shared.docker.storage import Volume
from adapters.tools.compose.data import Storage
from adapters.tools.compose.engine import Daemon
from adapters.tools.compose.slow_paths import real_paths
from adapters.tools.compose.transfer.stopping import WITH_DATA_S
from adapters.tools.compose.transfer.toolbox import IMAGE, LABEL, mount_option
from core.defaults import COMPOSE_PREFIX


def is_placeholder(container: DockerContainer) -> bool:
    """Return whether a container only holds received volumes."""
    return container.image_name == IMAGE


@dataclass(frozen=True, slots=True)
class Containers:
    """The containers of this host."""

    daemon: Daemon

    def all(self) -> list[DockerContainer]:
        """Return those of all projects but our helpers, with the real path of each mount."""
        volumes = self.daemon.volumes()
        containers = [container for container in self._inspect_all() if LABEL not in container.labels]
        real = real_paths(_path_of(mount, volumes) for container in containers for mount in container.mounts)

        def resolved(mount: Mount) -> Mount:
            return mount._replace(source=real.get(_path_of(mount, volumes), ""))

        return [container._replace(mounts=tuple(map(resolved, container.mounts))) for container in containers]

    def set_restart_policy(self, container_id: str, policy: str) -> None:
        """Change whether Docker starts a container by itself."""
        self.daemon.command("update", f"--restart={policy}", container_id)

    def restart(self, container_id: str) -> None:
        """Start a container. Docker may still be stopping it for an interrupted client, and would ignore `start`."""
        has_timeout = any(it.id == container_id and it.stop_timeout_s is not None for it in self._inspect_all())
        self.daemon.command("stop", *([] if has_timeout else [f"-t{WITH_DATA_S}"]), container_id)
        self.daemon.command("start", container_id)

    def create_placeholder(self, project: str, service: str, volumes: Sequence[Storage]) -> None:
        """Create a container that cannot run, and that Compose takes for an outdated one of the service."""
        # Docker would create a pruned volume again, without the data.
        for volume in volumes:
            if volume.source not in self.daemon.volumes():
                raise Failure(f"the {volume} was removed during the move")
        labels = {"project": project, "service": service, "container-number": 1, "oneoff": False, "config-hash": "none"}
        options = [f"--label={COMPOSE_PREFIX}{key}={value}" for key, value in labels.items()]
        options += (mount_option("volume", volume.source, volume.target, is_writable=True) for volume in volumes)
        self.daemon.command("create", f"--name={project}-{service}-1", "--network=none", *options, IMAGE, "none")

    def _inspect_all(self) -> list[DockerContainer]:
        address, documents = self.daemon.address, []
        try:
            for entry in send_request(address, "GET", "/containers/json?all=1", limit_s=TIMEOUT_S):
                try:
                    documents.append(send_request(address, "GET", f"/containers/{entry['Id']}/json", limit_s=TIMEOUT_S))
                except Missing:
                    continue
        except DockerError as error:
            raise Failure(str(error)) from error
        return [parse_container(document) for document in documents]


def _path_of(mount: Mount, volumes: Mapping[str, Volume]) -> str:
    return (volumes[mount.name].directory if mount.name in volumes else "") or mount.source
