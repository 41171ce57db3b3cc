"""Executes the steps of a plan of `weave compose-up`. It decides nothing about services, containers or data."""

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import assert_never
lazy import tempfile

from adapters.shared.atomic_file import naming
from adapters.shared.command_line import Failure, print_stderr
from adapters.shared.docker import gateway_bridge
from adapters.shared.docker.networks import NAMED_DRIVER
from adapters.tools.compose import gateway
from adapters.tools.compose.engine import Compose, Daemon
from adapters.tools.compose.files import ProjectFiles
from adapters.tools.compose.host_directory import HOST_DIRECTORY, locked
from adapters.tools.compose.override import NO_IPAM
from adapters.tools.compose.project import Project, listed
from adapters.tools.compose.start import KEEPS_IMAGE, Starter, await_services
from adapters.tools.compose.steps import (
    AwaitServices,
    CheckDriver,
    CheckFiles,
    FetchImages,
    PrepareGateway,
    PullImages,
    RecordVersion,
    RecreateServices,
    RemoveContainers,
    RemoveFiles,
    RemoveNetworks,
    StartServices,
    Step,
    StopServices,
    WriteFiles,
)
from core.compose.job_releases import Release
from core.defaults import GATEWAY_NETWORK


@dataclass(frozen=True, slots=True)
class Runner:
    """Acts on one project of this host."""

    compose: Compose
    daemon: Daemon
    files: ProjectFiles
    project: Project
    me: str

    def run(self, steps: Iterable[Step]) -> None:
        """Execute steps in order, up to the first that fails. Raises: Failure, OSError."""
        for step in steps:
            self._execute(step)

    def _execute(self, step: Step) -> None:
        own = self.files.own
        match step:
            case PullImages():
                self._pull(step)
            case FetchImages(services):
                self._fetch(services)
            case CheckFiles():
                self._check_files(step)
            case CheckDriver():
                self._check_driver()
            case PrepareGateway(publishers):
                self._prepare_gateway(publishers)
            case WriteFiles(contents, is_unfinished):
                self.files.save(self.files.overrides(self.project.name, contents, is_unfinished=is_unfinished))
            case RemoveFiles():
                self.files.remove(self.project.name)
            case StopServices(services, None):
                self.compose(own, "stop", *services)
            case StopServices(services, timeout_s):
                print_stderr(f"waiting up to {timeout_s} s for {listed(services)} to stop")
                self.compose(own, "stop", f"--timeout={timeout_s}", *services)
            case RemoveContainers(names):
                self.daemon.command("stop", *names)
                self.daemon.command("rm", *names)
                print_stderr(f"removed these containers, and kept their volumes: {listed(names)}")
            case RemoveNetworks(names):
                self.daemon.command("network", "rm", *names)
            case RecreateServices(services, overrides):
                self.compose([*own, *overrides], "up", "--no-start", "--force-recreate", *services)
            case StartServices():
                self._start(step)
            case RecordVersion():
                with locked(self.daemon.address):
                    self.files.record_version(self.project.name)
            case AwaitServices(services, timeout_s):
                await_services(self.daemon, self.project, services, timeout_s)
            case _:
                assert_never(step)

    def _start(self, step: StartServices) -> None:
        project, files = self.project, [*self.files.own, *step.overrides]
        jobs = {name: it.image for name, it in project.services.items() if step.records_jobs and project.is_job(name)}
        published = [name for name in step.needs if self._is_from_registry(name)]
        self._refresh([name for name in published if project.services[name].image in jobs.values()], step)
        images = [project.services[name].image for name in published]
        releases = {name: self._release_of(image, is_current=image in images) for name, image in jobs.items()}

        def record(services: Collection[str]) -> None:
            if started := {name: self._release_of(jobs[name], is_current=True) for name in services if name in jobs}:
                with locked(self.daemon.address):
                    self.files.record_jobs(project.name, started)

        starter = Starter(self.compose, self.daemon, files, project, self.me, step.needs, releases, record)
        starter.run(step.timeout_s, has_pulled=any(image in step.pulled for image in jobs.values()))

    def _is_from_registry(self, name: str) -> bool:
        """Return whether a service runs an image that all hosts pull. One that each host builds differs on each."""
        service = self.project.services[name]
        is_pulled = service.names_image and service.pull_policy not in ("never", "build")
        return is_pulled and bool(service.scale) and not self.project.builder(name)

    def _refresh(self, services: Sequence[str], step: StartServices) -> None:
        """Pull the images that `up` would pull only after they have been compared with those of other hosts' jobs."""
        settings = {name: self.project.services[name] for name in services}
        due = [
            name for name, it in settings.items() if it.pull_policy not in KEEPS_IMAGE and it.image not in step.pulled
        ]
        if due and any(step.needs.values()):
            self.compose(self.files.own, "pull", *due)

    def _release_of(self, reference: str, *, is_current: bool) -> Release:
        """Return a job's release. This host's copy of its image counts only if a service here starts from it."""
        image = self.daemon.image(reference) if is_current else None
        return self.files.release_of(reference, image.repo_digests if image else ())

    def _pull(self, step: PullImages) -> None:
        # Under the policy `missing`, Compose would keep a tag that this host already has.
        options = ("--policy=always", *(["--ignore-pull-failures"] if step.may_fail else []))
        try:
            self.compose(self.files.own, "pull", *options, *step.services)
        except Failure as error:
            raise Failure(
                f"cannot pull the images of {listed(step.services)}, so no service was changed: fix the error above, "
                "or set 'pull_policy: never' for an image that no registry has"
            ) from error

    def _fetch(self, services: Sequence[str]) -> None:
        project, own = self.project, self.files.own
        self.compose(own, "pull", "--ignore-pull-failures", *services)
        pulled = self.daemon.images(project)
        builders = {name: project.builder(name) for name in services if name not in pulled}
        if images := listed(project.services[name].image for name, builder in builders.items() if not builder):
            raise Failure(f"cannot pull {images}, so nothing was changed: check the name, or use 'docker load'")
        if builders:
            self.compose(own, "build", *dict.fromkeys(builders.values()))

    def _check_files(self, step: CheckFiles) -> None:
        overrides = self.files.overrides(self.project.name, step.contents)
        if step.precedes_only_up and self.files.is_saved(overrides):
            # `up` checks the same files, and nothing changes before it.
            return
        try:
            self._try_overrides(list(overrides.values()))
        except Failure:
            self._check_access()
            raise

    def _check_access(self) -> None:
        try:
            self._try_overrides(["services: {}\n"])
        except Failure as error:
            raise Failure(
                f"Compose cannot read the files in {HOST_DIRECTORY}, so nothing was changed. A confined Compose, such "
                "as that of Docker's snap, is unsupported: install Docker from its own repository "
                "(https://docs.docker.com/engine/install/), or see 'weave help compose-override'"
            ) from error

    def _try_overrides(self, texts: Sequence[str]) -> None:
        """Let Compose read some overrides from the directory of the host's file."""
        with tempfile.TemporaryDirectory(prefix=".trial-", dir=HOST_DIRECTORY) as directory:
            paths = [Path(directory, f"{index}.yaml") for index in range(len(texts))]
            for path, text in zip(paths, texts, strict=True):
                with naming(HOST_DIRECTORY):
                    path.write_text(text)
            self.compose.config([*self.files.own, *map(str, paths)])

    def _check_driver(self) -> None:
        try:
            self.daemon.trial_network({"Driver": NAMED_DRIVER, "IPAM": {"Driver": NO_IPAM}})
        except Failure as error:
            raise Failure(f"{error}\nNothing was changed. 'weave doctor' checks the Docker plugin.") from error

    def _prepare_gateway(self, publishers: Sequence[str]) -> None:
        daemon = self.daemon
        # The daemon shows its defaults only as the options of a new network.
        defaults = daemon.trial_network({"Driver": "bridge", "ConfigOnly": True}).options
        bridge = daemon.network_details(GATEWAY_NETWORK) if gateway_bridge.lost_defaults(defaults, {}) else {}
        lost = gateway_bridge.lost_defaults(defaults, gateway_bridge.options_of(bridge))
        if lost and gateway_bridge.is_replaceable(bridge, is_in_swarm=daemon.info.is_in_swarm):
            if bridge:
                daemon.command("network", "rm", GATEWAY_NETWORK)
            daemon.create_network(gateway_bridge.creation_request(defaults, bridge))
            lost = {}
        for note in gateway.notes(defaults, lost, publishers):
            print_stderr(f"note: {note}")
