"""Simulates a Compose project that a user places with `weave compose-up`, and at times only on some hosts.

The project has a database, a web server and a job. Its containers are those of `sim.faults.docker_plugin`, so they also
stop, restart and lose power like any other.
"""

import random
from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial

from core.containers.description import STOPPED, Declaration
from sim.action import Action, ActionCategory, HostAction, HostIndex
from sim.faults.docker_plugin import JOB, StartPluginContainer, StopPluginContainer, running
from sim.faults.generator import GeneratorContext
from sim.simulation import Simulation
from sim.world.host import Host

PROJECT, NETWORK = "app", "app_default"
DATABASE, WEB = "store", "front"
SERVICES = (DATABASE, WEB, JOB)
MISSED, MOVED, EDITED, BYPASSED = 0.15, 0.4, 0.3, 0.2
"""Probabilities that a deployment misses a host, has a new placement, has a new file, and is followed by `up -f`."""
WEB_HOSTS_MAX = 2
JOB_MS, PRUNE_MS = (1_000, 3_000), (8_000, 20_000)
"""How long the job runs, and how long after its start it is pruned."""


@dataclass(frozen=True, slots=True)
class PlaceProject(HostAction):
    """`weave compose-up --no-start` stores a placement of the project `app`, which names all hosts."""

    database: HostIndex
    """The host of the services `store` and `migrate`."""
    web: tuple[HostIndex, ...]
    """The hosts of the service `front`."""
    version: str = "1"
    """The digest of the Compose file."""
    tone = ActionCategory.USE
    phrases = ("a project is placed", "a project is placed {} times")

    def apply(self, simulation: Simulation) -> bool:
        hosts = simulation.world.hosts
        places = ((DATABASE, self.database), (JOB, self.database), *((WEB, index) for index in self.web))
        declaration = Declaration(
            PROJECT,
            host=hosts[self.host].config.nickname,
            words=tuple(f"{host.config.nickname}=" for host in hosts),
            placement=tuple(sorted(f"{service} {hosts[index].config.nickname}" for service, index in places)),
            jobs=(JOB,),
            with_data=(DATABASE,),
            networks=(NETWORK,),
            file="compose.yaml",
            digest=self.version,
        )
        if self.database != self.host:
            simulation.docker.pruned_jobs.pop(self.host, None)
            simulation.docker.gave_up_data.add(self.host)
        simulation.docker.declare(hosts[self.host], declaration)
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return f"weave compose-up {DATABASE} on {names[self.database]}"


@dataclass(frozen=True, slots=True)
class PruneContainers(HostAction):
    """`docker container prune` removes the stopped containers of the project `app`."""

    tone = ActionCategory.USE
    phrases = ("stopped containers are pruned", "stopped containers are pruned {} times")

    def apply(self, simulation: Simulation) -> bool:
        host = simulation.world.hosts[self.host]
        starting = [user.container for user in simulation.expected.users[host.index].values()]
        described = simulation.docker.on_networks(host).values()
        stopped = [it.id for it in described if it.project == PROJECT and it.state == STOPPED and it.id not in starting]
        for ident in stopped:
            container = simulation.plugin_containers[host.index][ident]
            if container.created.service == JOB and container.is_kept and _has_placed_job(simulation, host):
                simulation.docker.pruned_jobs[host.index] = host.life, ident
            container.is_kept = False
            simulation.docker.change_on_network(host, ident, None)
        return bool(stopped)

    def caption(self, names: tuple[str, ...]) -> str:
        return "docker container prune"


def deployments(context: GeneratorContext) -> Iterator[Action]:
    """Apply one placement on most hosts."""
    simulation, entropy = context.simulation, context.entropy
    members = [HostIndex(index) for index in simulation.scenario.members()]
    # The placement is a function of its number, so that most deployments repeat it.
    moves = context.next("placement") if entropy.random() < MOVED else context.schedule.serials["placement"]
    choice = random.Random(f"{simulation.scenario.seed}/placement/{moves}")
    database = choice.choice(members)
    web = tuple(sorted(choice.sample(members, choice.randint(1, min(WEB_HOSTS_MAX, len(members))))))
    version = str(context.next("compose file")) if entropy.random() < EDITED else "1"
    for index in (index for index in members if entropy.random() >= MISSED):
        yield PlaceProject(index, database, web, version)
        wanted = [DATABASE, JOB] * (index == database) + [WEB] * (index in web)
        yield from _up(context, simulation.world.hosts[index], wanted)
    if entropy.random() < BYPASSED:
        yield _start(context, simulation.world.hosts[entropy.choice(members)], entropy.choice((DATABASE, WEB)))


def running_services(simulation: Simulation, host: Host) -> dict[str, str]:
    """Return the service of each running container of the project on a host, by ID."""
    return {ident: it.service for ident, it in running(simulation, host).items() if it.project == PROJECT}


def _has_placed_job(simulation: Simulation, host: Host) -> bool:
    declaration = simulation.docker.declared.get(host.index)
    is_placed = declaration is not None and f"{JOB} {declaration.host}" in declaration.placement
    return is_placed and simulation.docker.is_connected(host)


def _up(context: GeneratorContext, host: Host, wanted: list[str]) -> Iterator[Action]:
    index, present = HostIndex(host.index), running_services(context.simulation, host)
    yield from (StopPluginContainer(index, ident) for ident, service in present.items() if service not in wanted)
    yield PruneContainers(index)
    for service in (service for service in wanted if service not in present.values()):
        yield (start := _start(context, host, service))
        if service == JOB:
            context.later(JOB_MS, partial(iter, (StopPluginContainer(index, start.container, is_kept=True),)))
            context.later(PRUNE_MS, partial(iter, (PruneContainers(index),)))


def _start(context: GeneratorContext, host: Host, service: str) -> StartPluginContainer:
    name = f"{PROJECT}{context.next('project container')}"
    return StartPluginContainer(HostIndex(host.index), name, network=NETWORK, project=PROJECT, service=service)
