"""Checks the simulator's invariant I33, and what I6 says about placed services.

I33: once faults have ended, every host calls the project of `sim.faults.projects` healthy exactly if it is, and warns
exactly if it does not run as all hosts have placed it. The truth comes from Docker and the hosts' files in the world.

For I6, the agent says which hosts are unreachable at this instant. I30 and I40 compare that with the world.
"""

from collections.abc import Iterator, Sequence

from core.compose.declared import project_records
from core.containers.description import Declaration
from core.containers.index import by_holder
from core.dns.records import is_in_network, zone_key
from core.facts.keys import peer_key, read_retired_key
from core.facts.types import NameRecord, PeerRecord, RetiredRecord
from core.replica import Replica
from core.types import PeerName
from core.views.projects.view import project_view
from sim.expected.state import Violation
from sim.faults.docker_plugin import JOB
from sim.faults.projects import DATABASE, PROJECT, SERVICES, WEB, running_services
from sim.simulation import Simulation
from sim.world.host import Host


def unfinished(simulation: Simulation, replicas: Sequence[tuple[Host, Replica]]) -> Iterator[str]:
    """Yield each host whose verdict on the project differs from the truth."""
    if not simulation.docker.declared:
        return
    world = _World(simulation, [host for host, _ in replicas])
    truths = world.works(), world.is_as_placed()
    for host, replica in replicas if world.is_decided else ():
        view = project_view(replica.describe(host.clock.at(simulation.world.now_us)), replica.facts)
        project = view.by_name.get(PROJECT)
        failures = ["it has no container"] if project is None else list(project.failures.items())
        problems = [problem.result for problem in view.problems if problem.subject.partition("/")[0] == PROJECT]
        for what, truth, findings in zip(("work", "run as placed"), truths, (failures, problems), strict=True):
            if truth is not None and truth == bool(findings):
                yield f"I33: {PROJECT} does {'' if truth else 'not '}{what}, but {host.name} reports {findings}"


def snapshot(simulation: Simulation) -> None:
    """Check that a host keeps the names of exactly the services that it has placed on members. Raises: Violation."""
    for host in simulation.world.hosts if simulation.docker.declared else ():
        replica = host.replica
        if not isinstance(replica, Replica) or not host.is_serving or host.is_paused:
            continue
        if not simulation.docker.is_connected(host):
            continue
        kept = {(key, answer.address) for key, answers in host.served.items() for answer in answers.unreachable}
        placed = dict(_placed_names(simulation, host, replica))
        if wrong := sorted(kept - placed.keys()):
            raise Violation(f"I6: {host.name} keeps {wrong[0][0]}, which it has not placed on an unreachable host")
        # The names of a host that has been removed or revoked go.
        removed = [read_retired_key(key) for _, key, _ in replica.facts.all(RetiredRecord)]
        for name, peer in placed.items() if not simulation.scenario.host_keys else ():
            older, newer = _namesakes(simulation, replica, peer)
            if name in kept and any(other not in removed for other in newer):
                raise Violation(f"I6: {host.name} keeps {name[0]} of {peer}, which a newer host has replaced")
            if name not in kept and peer not in removed and not newer and _has_announced(replica, peer, older):
                raise Violation(f"I6: {host.name} withholds {name[0]}, which it has placed on an unreachable host")


def _namesakes(simulation: Simulation, replica: Replica, peer: PeerName) -> tuple[list[PeerName], list[PeerName]]:
    """Return the known peers with a peer's nickname that were installed before it, and those installed after it."""
    nicknames = {other: record.nickname for other, _, record in replica.facts.all(PeerRecord)}
    others = [other for other, nickname in nicknames.items() if other != peer and nickname == nicknames[peer]]
    ranks = {name: rank for rank, name in enumerate(simulation.former_names)}
    newer = [other for other in others if ranks.get(other, len(ranks)) > ranks.get(peer, len(ranks))]
    return [other for other in others if other not in newer], newer


def _has_announced(replica: Replica, peer: PeerName, predecessors: Sequence[PeerName]) -> bool:
    """Return whether a replica has received a peer's record that it replaces these hosts."""
    record = project_records(replica.facts, (peer,)).get(PROJECT, {}).get(peer)
    return all(record is not None and other in record.replaces for other in predecessors)


def _placed_names(simulation: Simulation, host: Host, replica: Replica) -> Iterator[tuple[tuple[str, int], PeerName]]:
    """Yield the name and address of each record of a placed service whose host is unreachable, with that host."""
    declaration, facts = simulation.docker.declared.get(host.index), replica.facts
    absent = [peer for peer in facts.peers() if not replica.zone.is_present(peer)] if declaration else []
    containers = by_holder(facts) if absent else {}
    for peer in absent:
        writer = facts.get(peer, peer_key(), PeerRecord)
        for _, record in facts.of(peer, NameRecord):
            container = containers.get((peer, record.container))
            is_ours = container is not None and container.project == PROJECT and is_in_network(record)
            if declaration and writer and container and is_ours:
                is_placed = f"{container.service} {writer.nickname}" in declaration.placement
                yield from [((zone_key(record), record.address), peer)] * is_placed


class _World:
    """The project as Docker and the hosts' files have it. A verdict is None where those do not decide it."""

    def __init__(self, simulation: Simulation, members: Sequence[Host]) -> None:
        docker = simulation.docker
        self._simulation, self._members = simulation, members
        self._containers = [
            (host, it) for host in members for it in docker.on_networks(host).values() if it.project == PROJECT
        ]
        declared = [(host, docker.declared[host.index]) for host in members if host.index in docker.declared]
        # A container that has got its stop signal is not ready for a while.
        is_signalled = any((host.index, it.id) in docker.signalled for host, it in self._containers)
        self.is_decided = len(declared) == len(docker.declared) and not is_signalled
        # A host on which nobody places a service need not keep up.
        used = [host for host in members if any(_places(it, name, host) for _, it in declared for name in SERVICES)]
        counted = [it for host, it in declared if host in used] or [it for _, it in declared]
        self._agreed = counted[0] if len({(it.placement, it.digest) for it in counted}) == 1 else None

    def works(self) -> bool | None:
        """Return whether each service is ready or completed, and the database runs only where it is placed."""
        if not self._running(WEB) or len(self._running(DATABASE)) != 1:
            return False
        if self._agreed is None:
            return None
        if self._running(DATABASE) != self._placed(DATABASE):
            return False
        return bool(self._running(JOB)) or self._has_completed()

    def is_as_placed(self) -> bool | None:
        """Return whether all hosts agree, and run what they have placed; or nothing runs at all."""
        if not any(map(self._running, SERVICES)):
            # The user has stopped neither a refused container nor those of a former host, so a warning may be right.
            return None if self._simulation.former_names or self._may_have_refused() else True
        if self._agreed is None or any(self._running(name) != self._placed(name) for name in (DATABASE, WEB)):
            return False
        if len(set(self._agreed.placement)) > sum(len(self._placed(name)) for name in SERVICES):
            # A service is placed on a host that is gone.
            return False
        if self._running(JOB):
            is_alone = sum(it.service == JOB and host in self._placed(JOB) for host, it in self._containers) == 1
            return False if self._running(JOB) != self._placed(JOB) else is_alone or None
        return self._has_completed()

    def _may_have_refused(self) -> bool:
        """Return whether the database has a container on a host where some placement does not allow it."""
        hosts = [host for host, it in self._containers if it.service == DATABASE]
        declarations = self._simulation.docker.declared.values()
        return any(not _places(it, DATABASE, host) for host in hosts for it in declarations)

    def _running(self, service: str) -> list[Host]:
        return [host for host in self._members if service in running_services(self._simulation, host).values()]

    def _placed(self, service: str) -> list[Host]:
        return [host for host in self._members if self._agreed and _places(self._agreed, service, host)]

    def _has_completed(self) -> bool | None:
        """Return whether the job has completed on its host; None if the agent there may have missed that."""
        (host,), docker = self._placed(JOB), self._simulation.docker
        known = self._simulation.plugin_containers.get(host.index, {})
        jobs = [ident for ident, it in known.items() if (it.created.project, it.created.service) == (PROJECT, JOB)]
        if not jobs:
            return False
        existing = [ident for ident in jobs if ident in docker.on_networks(host)]
        is_kept = existing == jobs[-1:] and known[jobs[-1]].is_kept and host.index in docker.declared
        is_remembered = not existing and docker.pruned_jobs.get(host.index) == (host.life, jobs[-1])
        return is_kept or is_remembered or None


def _places(declaration: Declaration, service: str, host: Host) -> bool:
    return f"{service} {host.config.nickname}" in declaration.placement
