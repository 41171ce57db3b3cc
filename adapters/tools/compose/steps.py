"""The steps that a plan of `weave compose-up` consists of. `runner.py` executes them, and `--dry-run` prints them.

Every step can be repeated, and none deletes a volume.
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass

from adapters.tools.compose.dependencies import Need
from adapters.tools.compose.project import listed
from adapters.tools.compose.stored import Contents


@dataclass(frozen=True, slots=True)
class PullImages:
    """Take the newest images from their registries."""

    services: Sequence[str]
    may_fail: bool = False
    """The project builds these images, so no registry need have them."""

    def __str__(self) -> str:
        return f"pull the images of {listed(self.services)}{', if they are published' if self.may_fail else ''}"


@dataclass(frozen=True, slots=True)
class FetchImages:
    """Pull or build missing images in the order of `up`, so that this cannot fail after containers have stopped."""

    services: Sequence[str]

    def __str__(self) -> str:
        return f"pull or build the missing images of {listed(self.services)}"


@dataclass(frozen=True, slots=True)
class CheckFiles:
    """Let Compose validate the new files, without writing them."""

    contents: Contents
    precedes_only_up: bool = False
    """The plan runs `up`, and changes no container or network before that."""

    def __str__(self) -> str:
        return "check that Compose accepts the placement"


@dataclass(frozen=True, slots=True)
class CheckDriver:
    """Create and remove a network, so that no bridge is removed while the plugin is down."""

    def __str__(self) -> str:
        return "check that Docker has the network driver"


@dataclass(frozen=True, slots=True)
class PrepareGateway:
    """Apply `gateway.py` to the daemon's defaults, which only a new network shows."""

    publishers: Sequence[str]
    """The services that publish a port on the gateway bridge's default address."""

    def __str__(self) -> str:
        return "check Docker's gateway bridge, and create or replace it if the daemon's defaults require that"


@dataclass(frozen=True, slots=True)
class WriteFiles:
    """Store the placement, and make Compose read it."""

    contents: Contents
    is_unfinished: bool = False
    """Any other run of Compose fails, until the files are written again without this."""

    def __str__(self) -> str:
        suffix = ", and block other runs of Compose until the conversion has finished" if self.is_unfinished else ""
        return f"write weave.yaml, this host's file, and COMPOSE_FILE in .env{suffix}"


@dataclass(frozen=True, slots=True)
class RemoveFiles:
    """Make Compose read only the user's files."""

    def __str__(self) -> str:
        return "remove weave.yaml and this host's file, also from COMPOSE_FILE in .env"


@dataclass(frozen=True, slots=True)
class StopServices:
    """Stop services in the order of their dependencies."""

    services: Sequence[str]
    timeout_s: int | None = None
    """When they are killed; None for each container's own setting."""

    def __str__(self) -> str:
        limit = "" if self.timeout_s is None else f", waiting up to {self.timeout_s} s"
        return f"stop {listed(self.services)}{limit}"


@dataclass(frozen=True, slots=True)
class RemoveContainers:
    """Stop and remove containers, but not their anonymous volumes."""

    names: Sequence[str]

    def __str__(self) -> str:
        return f"remove the containers {listed(self.names)}, and keep their volumes"


@dataclass(frozen=True, slots=True)
class RemoveNetworks:
    """Remove networks that have the wrong driver. `down` would abandon the anonymous volumes."""

    names: Sequence[str]

    def __str__(self) -> str:
        return f"remove the networks {listed(self.names)}, which Compose creates again with the other driver"


@dataclass(frozen=True, slots=True)
class RecreateServices:
    """Recreate containers, which passes their anonymous volumes on. Reconnected ones would lose their aliases."""

    services: Sequence[str]
    overrides: Sequence[str]
    """The files that follow the user's."""

    def __str__(self) -> str:
        return f"recreate the containers of {listed(self.services)}, with their volumes"


@dataclass(frozen=True, slots=True)
class StartServices:
    """Run `up`, for each service once its dependencies on other hosts are met."""

    needs: Mapping[str, Sequence[Need]]
    """By service."""
    overrides: Sequence[str]
    timeout_s: int
    records_jobs: bool = True
    """Other hosts learn the release of each job as soon as it has started."""
    pulled: Collection[str] = ()
    """The images that this run has pulled, and that that another host must therefore pull too."""

    def __str__(self) -> str:
        awaited = listed(f"{need.service} on {listed(need.hosts)}" for needs in self.needs.values() for need in needs)
        return f"start or update {listed(self.needs)}{f', waiting for {awaited}' if awaited else ''}"


@dataclass(frozen=True, slots=True)
class RecordVersion:
    """Declare that this host has applied the Compose file as this run has read it."""

    def __str__(self) -> str:
        return "tell the other hosts which version of the Compose file this one has applied"


@dataclass(frozen=True, slots=True)
class AwaitServices:
    """Fail unless services become ready or complete."""

    services: Sequence[str]
    timeout_s: int

    def __str__(self) -> str:
        return f"wait up to {self.timeout_s} s for {listed(self.services)} to become ready"


Step = (
    PullImages
    | FetchImages
    | CheckFiles
    | CheckDriver
    | PrepareGateway
    | WriteFiles
    | RemoveFiles
    | StopServices
    | RemoveContainers
    | RemoveNetworks
    | RecreateServices
    | StartServices
    | RecordVersion
    | AwaitServices
)
