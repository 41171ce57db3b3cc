"""Machines that each have a modelled Docker (`compose_model.py`), a disk, and an agent of the simulator.

The real `weave compose-up` plans from what the machine's own agent reports, and the agents learn only by gossip.
"""

from __future__ import annotations

import itertools
import json
import random
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from copy import deepcopy
from dataclasses import dataclass, field, replace
from unittest import mock

from adapters.agent.runtimes.docker.declaration_files import claimed_sources
from adapters.agent.runtimes.docker.storage_watch import StorageWatch
from adapters.command import common
from adapters.shared import declaration_line
from adapters.shared.docker.storage import Directories, HostPath, Volume
from adapters.tools.compose import agent
from adapters.tools.compose.identity import translated
from adapters.tools.compose.situation import Image, Situation
from adapters.tools.compose.stored import Contents, Stored
from core.containers.description import READY, STOPPED, Description, Endpoint, Sighting
from core.events import ContainerInspected, ContainerMissing, ContainersListed, Event, ProjectsDeclared, RemovePeers
from core.types import PeerName
from core.views import hosts as host_views
from core.views.claims import claim_items
from core.views.past_status import Past
from core.views.problem_list import all_problems
from core.views.projects.view import project_view
from core.views.why.evidence import LiveState
from core.views.why.explain import explain
from sim.actions import AllocateAddresses, BackUp, HostIndex, ResetHost
from sim.scenario import HostSpec
from sim.world.disk import Disk
from sim.world.host import Host
from sim.world.names import peer_name
from tests.laws.compose_model import NETWORK, ModelHost, Sources
from tests.unit.sim.watched import SimulatedNetwork

NICKNAMES = "abc"
GOSSIP_MS, JOIN_MS = 300, 4_000
HELD_MS = 65_000
"""After this time, a silent host is unreachable, and may be removed."""
PURGE_MS = 20_000
ALLOWED = ("amnesia", "false-death", "two-rings")


@dataclass
class Machine(ModelHost):
    """One installation of an operating system."""

    records: dict[str, int] = field(default_factory=dict)
    """Which version of the database each volume or directory holds."""
    backup: tuple[Contents | None, Stored] | None = None
    """The host's file and `weave.yaml` in weavenet's backup. The simulator keeps the journal's."""
    watch: StorageWatch = field(default_factory=StorageWatch)
    reported: dict[str, Description] = field(default_factory=dict)
    reported_volumes: set[str] = field(default_factory=set)
    declared: ProjectsDeclared | None = None


class Network:
    """Three machines with their agents."""

    def __init__(self, seed: int, sources: Sources, on_start: Callable[[ModelHost, str], None]) -> None:
        indices = tuple(map(HostIndex, range(len(NICKNAMES))))
        specs = tuple(HostSpec(name, indices[:n] + indices[n + 1 :]) for n, name in enumerate(NICKNAMES))
        self._sim = SimulatedNetwork(specs, seed=str(seed), purge_ms=PURGE_MS, kernels=False, allow=ALLOWED)
        # Its checks assume that they have seen every action, and other tests run them.
        self._sim.world.watcher = None
        self._sources, self._on_start, self._numbers = sources, on_start, itertools.count(100)
        self.machines = {name: self._new_machine(name) for name in NICKNAMES}
        self.dead_peers: list[PeerName] = []
        """Those of the machines that others have replaced."""
        self._sim.perform(*(AllocateAddresses(index, ("first",)) for index in indices))
        for machine in self.machines.values():
            self._connect(machine)
        self.wait(JOIN_MS)

    @property
    def running(self) -> list[Machine]:
        return [machine for machine in self.machines.values() if machine.is_on]

    def wait(self, for_ms: int = GOSSIP_MS) -> None:
        """Let each agent see its Docker and its files, and gossip."""
        world = self._sim.world
        for machine in self.running:
            self.report(machine)
        world.run(world.now_us + 1000 * for_ms)

    # What an operator does to a host.

    def power_off(self, machine: Machine) -> None:
        self._sim.world.shut_down(self._host(machine))
        machine.is_on = False
        self.wait()

    def launch(self, machine: Machine) -> None:
        self._sim.world.start(self._host(machine))
        machine.is_on = True
        self._connect(machine)
        self.wait(JOIN_MS)
        self.wait()

    def back_up(self, machine: Machine) -> None:
        self._sim.perform(BackUp(self._host(machine).index))
        machine.backup = deepcopy((machine.contents, machine.stored))

    def reinstall(self, old: Machine, *, restores: bool = False, has_new_name: bool = False) -> Machine:
        """Return the machine, not yet launched, that has a new disk in the place of another."""
        host, new = self._host(old), self._new_machine(old.name)
        self._sim.world.crash(host, power=True)
        if has_new_name:
            self.dead_peers.append(host.config.peer)
            peer = peer_name(next(self._numbers))
            host.config, host.disk = replace(host.config, peer=peer), Disk(peer)
        elif restores and old.backup:
            host.disk.roll_back()
            new.contents, new.stored = deepcopy(old.backup)
            new.backup = old.backup
        else:
            host.disk.wipe()
        new.is_on, new.peer = False, host.config.peer
        self.machines[old.name] = new
        return new

    def reset(self, machine: Machine) -> None:
        """Run `weave reset`, which keeps the project's files, containers and volumes."""
        host = self._host(machine)
        self._sim.perform(ResetHost(host.index))
        self.wait(JOIN_MS)
        self._sim.world.crash(host, power=False)
        host.disk.wipe()
        machine.is_on, machine.backup = False, None

    def remove_dead_peers(self, remover: Machine) -> None:
        """Run `weave rmpeer` for the hosts that are off or replaced."""
        self.wait(HELD_MS)
        off = (self._host(it).config.peer for it in self.machines.values() if not it.is_on)
        for peer in (*off, *self.dead_peers):
            self._sim.simulation.operate(self._host(remover), RemovePeers((peer,)))
            self.wait(JOIN_MS // 4)
        self.dead_peers.clear()

    def await_purge(self) -> None:
        self.wait(3 * PURGE_MS)

    # What the commands read.

    def situation(self, machine: Machine) -> Situation:
        """Return what `weave compose-up` finds on a machine."""
        with self._agent_of(machine):
            hosts = agent.hosts()
            replicas, claims = agent.all_replicas("shop", hosts[0]), agent.claims("shop")
        paths = {*self._sources.values(), *(container.storage for container in machine.by_service.values())}
        declaration = machine.contents and machine.contents.declaration
        situation = Situation(
            me=machine.name,
            hosts=hosts,
            replicas=replicas,
            stored=machine.stored,
            stored_networks={},
            applied=machine.contents and machine.contents.applied,
            containers=machine.containers(),
            other_starts=(),
            networks={NETWORK: machine.network} if machine.network else {},
            volumes={name: Volume(name) for name in machine.volumes},
            images=dict.fromkeys(self._sources, Image("image")),
            paths={path: HostPath(path, has_files=path in machine.paths_with_files) for path in paths},
            directories=Directories("/shop"),
            claims=claims,
            claimed=declaration.claims if declaration else (),
        )
        return translated(machine.project, situation)

    def advice(self, machine: Machine) -> list[str]:
        """Return the problems that `weave ls` prints on a machine, and the lines of `weave why shop`."""
        host = self._host(machine)
        snapshot = host.replica.snapshot(host.clock.at(self._sim.world.now_us))
        problems = all_problems(snapshot.status, snapshot.facts)
        streams = [host.replica.store.delta_for(origin, 0) for origin in host.replica.store.origins()]
        why = explain("shop", Past(host.config, streams, 0, random.Random(1)), (), agent=LiveState(snapshot=snapshot))
        return [*(f"{it.result}: {it.advice}" for it in problems), why.headline, *(step.text for step in why.steps)]

    def failures(self, machine: Machine) -> dict[str, str]:
        """Return why the project is down, as its health check reports on a machine."""
        host = self._host(machine)
        view = project_view(host.replica.describe(host.clock.at(self._sim.world.now_us)), host.replica.facts)
        return dict(view.by_name["shop"].failures) if "shop" in view.by_name else {}

    # The agent's watchers.

    def report(self, machine: Machine) -> None:
        """Tell a machine's agent what has changed in Docker and in the files."""
        for name in sorted(machine.volumes ^ machine.reported_volumes):
            machine.watch.volume_changed(name, exists=name in machine.volumes)
        machine.reported_volumes = set(machine.volumes)
        now = {description.id: description for description in _descriptions(machine)}
        for ident in (ident for ident in machine.reported if ident not in now):
            self._apply(machine, ContainerMissing(ident))
        for description in (it for it in now.values() if machine.reported.get(it.id) != it):
            self._apply(machine, ContainerInspected(description))
        machine.reported = now
        if (event := self._declared(machine)) != machine.declared:
            machine.declared = event
            self._apply(machine, event)

    def _connect(self, machine: Machine) -> None:
        machine.watch, machine.reported, machine.declared = StorageWatch(), {}, None
        machine.watch.listed(machine.volumes)
        machine.reported_volumes = set(machine.volumes)
        self._apply(machine, ContainersListed(tuple(it.id for it in _descriptions(machine))))

    def _declared(self, machine: Machine) -> ProjectsDeclared:
        declarations = ()
        if machine.contents and machine.contents.declaration:
            line = declaration_line.encode(replace(machine.contents.declaration, digest="1"))
            declarations = (declaration_line.decode("shop", line.encode()),)
        sources = claimed_sources(declarations, self._host(machine).replica.facts)
        for path in (source for source in sources if source[0] == "/"):
            machine.watch.path_seen(Sighting(path, path in machine.paths_with_files))
        return ProjectsDeclared(declarations, machine.watch.sightings(sources))

    def _apply(self, machine: Machine, event: Event) -> None:
        self._sim.world.apply(self._host(machine), event)

    @contextmanager
    def _agent_of(self, machine: Machine) -> Iterator[None]:
        host = self._host(machine)
        status, facts = host.replica.describe(host.clock.at(self._sim.world.now_us)), host.replica.facts
        assert status.mesh.in_sync, "the agent has had time to catch up"
        routes = {
            "/hosts": lambda: host_views.hosts(status, facts, has_containers=False),
            "/projects": lambda: host_views.projects(status, facts),
            "/projects/local": lambda: host_views.local_services(status, facts),
            "/projects/data": lambda: {"InSync": True, "Claims": claim_items(facts)},
        }
        with mock.patch.object(common, "query", lambda _socket, path: json.dumps(routes[path]())):
            yield

    def _host(self, machine: Machine) -> Host:
        return self._sim.world.hosts[NICKNAMES.index(machine.name)]

    def _new_machine(self, name: str) -> Machine:
        peer = self._sim.world.hosts[NICKNAMES.index(name)].config.peer
        return Machine(name, self._sources, self._on_start, nickname=name, peer=peer)


def _descriptions(machine: Machine) -> Iterator[Description]:
    is_ours = machine.network is None or machine.network.driver != "bridge"
    for service, container in machine.by_service.items():
        yield Description(
            f"{machine.name}{service}".encode().hex().ljust(64, "0"),
            f"shop-{service}-1",
            READY if container.is_running else STOPPED,
            is_member=is_ours,
            endpoints=(Endpoint(NETWORK, is_ours=is_ours, is_named=is_ours),),
            project="shop",
            service=service,
            has_volume=bool(container.storage),
            bridges=(NETWORK,) if container.is_running and not is_ours else (),
            exit_code=0,
        )
