"""`weave compose-up`: converts the project in the current directory, and runs this host's services.

It gathers the situation, lets `plan.py` decide, checks all that could fail later, and only then changes files,
networks and containers. Every step can be repeated. It never runs `down`, which abandons anonymous volumes.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import sys
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path

from adapters.command.arguments import Arguments
from adapters.command.compose.config import ComposeError, Fields
from adapters.command.compose.dependencies import Need, needs_of, why_unobservable
from adapters.command.compose.engine import Compose, Daemon, run
from adapters.command.compose.files import SHARED, ProjectFiles, host_file, read_applied
from adapters.command.compose.host_directory import HOST_DIRECTORY, prepare
from adapters.command.compose.override import NO_IPAM
from adapters.command.compose.plan import (
    Plan,
    Request,
    outdated,
    plan_undo,
    plan_up,
    publishers,
    spanning_networks,
    summary,
)
from adapters.command.compose.project import Project, Situation, listed
from adapters.command.compose.start import Starter, fetch_replicas
from adapters.command.host_list import fetch_hosts
from adapters.shared.agent_client import AgentError
from adapters.shared.command_line import Failure, print_stderr, show
from adapters.shared.docker import gateway_bridge
from adapters.shared.docker.networks import NAMED_DRIVER
from core.defaults import GATEWAY_NETWORK
from core.formats.numbers import whole_number

TIMEOUT_S, TIMEOUT_MAX_S = 300, 86_400
SYSTEM_DIRECTORIES = ("/dev", "/etc", "/lib", "/proc", "/run", "/sys", "/var/run")
"""Services that mount these want their own host's."""


def compose_up(args: list[str]) -> int:
    """Run the command. Raises: UsageError, Failure."""
    parsed = Arguments("compose-up", args)
    parsed.refuse_empty()
    parsed.refuse_with("--undo", "--no-start", "--timeout")
    words = parsed.expect(optional=0 if parsed.has("--undo") else None)
    timeout_s = whole_number(parsed.value("--timeout") or str(TIMEOUT_S), 0, TIMEOUT_MAX_S)
    if timeout_s is None:
        raise parsed.error(f"--timeout must be a number of seconds up to {TIMEOUT_MAX_S}")
    try:
        compose = Compose()
        request = Request(words, parsed.has("--force"), not parsed.has("--no-start"), compose.has_endpoint_options)
        if parsed.has("--undo"):
            _Run(compose, request).undo()
        else:
            _Run(compose, request).up(timeout_s)
    except (Failure, AgentError) as error:
        raise Failure(f"weave compose-up: {error}") from error
    except ComposeError as error:
        raise Failure(f"weave compose-up: the project {error}") from error
    except OSError as error:
        advice = "repeat this command with sudo" if isinstance(error, PermissionError) else "fix that, and repeat this"
        raise Failure(f"weave compose-up: {error.filename or 'cannot write'}: {error.strerror}; {advice}") from error
    return 0


class _Run:
    def __init__(self, compose: Compose, request: Request) -> None:
        self._compose, self._request = compose, request
        self._daemon, self._files = Daemon(), ProjectFiles(compose)
        active = Project(compose.config(self._files.own), is_partial=True)
        self._active = list(active.services)
        try:
            self._project = Project(compose.config(self._files.own, "--profile=*"))
        except Failure:
            self._project = active
            _note("all profiles together are invalid, so only the services of those in COMPOSE_PROFILES are placed")

    def up(self, timeout_s: int) -> None:
        project, files, request = self._project, self._files, self._request
        situation = self._situation(fetch_hosts())
        plan = plan_up(project, situation, request)
        if request.starts and self._fetch_images(plan, situation):
            # Images may declare volumes, and a build takes long.
            situation = self._situation(fetch_hosts())
            plan = plan_up(project, situation, request)
        overrides = files.overrides(project.name, plan)
        paths = [*files.own, *map(str, overrides)]
        self._validate(list(overrides.values()))
        with self._locked():
            self._check_daemon(plan, situation)
            _note(*files.notes(), *plan.notes)
            if request.starts:
                is_unfinished = bool(plan.replaced or outdated(project, plan, situation))
                files.save(files.overrides(project.name, plan, is_unfinished=is_unfinished))
                self._rearrange(plan, situation, paths)
            files.save(overrides)
        show("".join(f"{line}\n" for line in summary(plan, situation, request)))
        sys.stdout.flush()
        if request.starts:
            needs = {name: list(self._needs(name, plan, situation)) for name in self._wanted(plan, situation)}
            if idle := listed(name for name in plan.here if name not in needs):
                _note(f"not started, because COMPOSE_PROFILES has none of their profiles: {idle}")
            Starter(self._compose, self._daemon, paths, project, situation.me, needs).run(timeout_s)

    def undo(self) -> None:
        project, files, situation = self._project, self._files, self._situation([])
        if SHARED.exists() or situation.applied:
            plan = plan_undo(project, situation, self._request)
            self._fetch_images(plan, situation)
            paths = [*files.own, *([str(host_file(project.name))] if plan.services else [])]
            with self._locked():
                _note(*plan.notes)
                files.save(files.overrides(project.name, plan, is_unfinished=True))
                self._rearrange(plan, situation, paths)
                if wanted := self._wanted(plan, situation):
                    self._compose(paths, "up", "--detach", *wanted)
                files.remove(project.name)
        show(f"{project.name} has no placement on this host, and uses the networks that its own files define.\n")

    def _situation(self, hosts: Sequence[Fields]) -> Situation:
        project, daemon, me = self._project, self._daemon, hosts[0]["NickName"] if hosts else ""
        containers = daemon.containers(project.name, [network["name"] for network in project.networks.values()])
        sources = [it["source"] for _, it in project.mounts() if it["type"] == "bind"]
        sources += (mount.source for container in containers for mount in container.mounts if mount.kind == "bind")
        directories = {}
        for source in (it for it in sources if os.path.isdir(it) or not os.path.exists(it)):
            is_inside = any(map(Path(source).is_relative_to, (os.getcwd(), os.environ["PWD"])))
            if is_inside or not any(map(Path(source).is_relative_to, SYSTEM_DIRECTORIES)):
                directories[source] = is_inside
        return Situation(
            me=me,
            hosts=hosts,
            replicas=fetch_replicas(project.name, me) if hosts else {},
            stored=self._files.stored,
            applied=read_applied(project.name),
            containers=containers,
            networks=daemon.networks(),
            volumes=[volume["Name"] for volume in daemon.get("/volumes")["Volumes"] or ()],
            images=daemon.images(project),
            directories=directories,
        )

    def _wanted(self, plan: Plan, situation: Situation) -> list[str]:
        """Return the services to start. Those that were started with `--profile` keep running."""
        running = [self._project.service_of(it) for it in situation.containers if it.state.is_running]
        return [name for name in plan.here if name in self._active or name in running]

    def _needs(self, service: str, plan: Plan, situation: Situation) -> Iterator[Need]:
        spanning = spanning_networks(self._project, plan, situation)
        for need in needs_of(self._project, plan.applied, service):
            if why := why_unobservable(self._project, need, spanning, situation.hosts):
                _note(f"{service} does not wait for {need.service}, because {why}")
            else:
                yield need

    def _fetch_images(self, plan: Plan, situation: Situation) -> bool:
        """Pull or build the missing images, in the order of `up`; return whether there were any."""
        project, own = self._project, self._files.own
        needed = dict.fromkeys((*self._wanted(plan, situation), *outdated(project, plan, situation)))
        missing = [name for name in needed if name not in situation.images and project.scale(name)]
        if not missing:
            return False
        self._compose(own, "pull", "--ignore-pull-failures", *missing)
        pulled = self._daemon.images(project)
        builders = {name: project.builder(name) for name in missing if name not in pulled}
        if images := listed(project.image(name) for name, builder in builders.items() if not builder):
            raise Failure(f"cannot pull {images}, so nothing was changed: check the name, or use 'docker load'")
        if builders:
            self._compose(own, "build", *dict.fromkeys(builders.values()))
        return True

    def _validate(self, overrides: Sequence[str]) -> None:
        with tempfile.TemporaryDirectory() as directory:
            paths = [Path(directory, f"{index}.yaml") for index in range(len(overrides))]
            for path, text in zip(paths, overrides, strict=True):
                path.write_text(text)
            self._compose.config([*self._files.own, *map(str, paths)])

    def _check_daemon(self, plan: Plan, situation: Situation) -> None:
        """Check that Docker has the driver, and that its gateway bridge opens no port that was local."""
        project, daemon = self._project, self._daemon
        if plan.replaced:
            try:
                daemon.trial_network(f"--driver={NAMED_DRIVER}", f"--ipam-driver={NO_IPAM}")
            except Failure as error:
                raise Failure(f"{error}\nNothing was changed. 'weave doctor' checks the Docker plugin.") from error
        gateway = situation.networks.get(GATEWAY_NETWORK, {})
        # The daemon shows its defaults only as the options of a new network.
        defaults = daemon.trial_network("--config-only")["Options"] or {}
        lost = gateway_bridge.lost_defaults(defaults, gateway.get("Options") or {})
        if lost and not gateway and daemon.get("/info")["Swarm"]["LocalNodeState"] == "inactive":
            run("docker", *gateway_bridge.CREATE)
        elif gateway_bridge.HOST_BINDING in lost and (names := listed(publishers(project, plan, situation))):
            raise Failure(
                f"Docker's defaults publish the ports of {names} only on {lost[gateway_bridge.HOST_BINDING]}, but "
                f"{GATEWAY_NETWORK} lacks that default, and would open them to other machines: add the address to "
                f"each entry of 'ports', or {gateway_bridge.REPAIR}"
            )

    def _rearrange(self, plan: Plan, situation: Situation, paths: Sequence[str]) -> None:
        """Remove the services that have moved away, and replace networks under the others."""
        project = self._project
        present, recreated = list(map(project.service_of, situation.containers)), outdated(project, plan, situation)
        leaving = [name for name in project.services if name in present and name not in plan.here]
        if leaving or recreated:
            self._compose(self._files.own, "stop", *leaving, *recreated)
        if leaving:
            run("docker", "rm", *(it.id for it in situation.containers if project.service_of(it) in leaving))
        if plan.replaced:
            run("docker", "network", "rm", *plan.replaced)
        if recreated:
            # This passes the anonymous volumes on. Otherwise Compose reconnects containers without their aliases.
            self._compose(paths, "up", "--no-start", "--force-recreate", *recreated)

    @contextlib.contextmanager
    def _locked(self) -> Iterator[None]:
        prepare(self._daemon.address)
        if not os.access(HOST_DIRECTORY, os.W_OK):
            raise Failure(
                f"cannot write to {HOST_DIRECTORY}: run this once with sudo, which opens it to Docker's group"
            )
        fd = os.open(HOST_DIRECTORY, os.O_RDONLY)
        try:
            try:
                fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                print_stderr("waiting for another 'weave compose-up' on this host")
                fcntl.flock(fd, fcntl.LOCK_EX)
            yield
        finally:
            os.close(fd)


def _note(*notes: str) -> None:
    for note in notes:
        print_stderr(f"note: {note}")
