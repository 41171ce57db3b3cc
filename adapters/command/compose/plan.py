"""Decides what `weave compose-up` does on this host, or why it refuses. It performs no I/O."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from adapters.command.compose import data, host_part
from adapters.command.compose.config import Fields
from adapters.command.compose.override import Override, create_command, override_of
from adapters.command.compose.placement import EXAMPLE, hosts_in, obstacles, place, services_in, unknown_names, without
from adapters.command.compose.project import Applied, Project, Situation, Stored, listed
from adapters.command.host_list import NOT_CONNECTED
from adapters.shared.command_line import Failure
from adapters.shared.docker.networks import DRIVERS, NAMED_DRIVER


class Request(NamedTuple):
    """What the user has asked for."""

    words: Sequence[str] = ()
    is_forced: bool = False
    starts: bool = True
    keeps_addresses: bool = True
    """Compose can pass options to an endpoint."""


class Plan(NamedTuple):
    """The new contents of the files, and the changes that Compose would not make safely."""

    stored: Stored
    applied: Applied
    networks: Fields
    """The overrides in `weave.yaml`."""
    services: Fields
    """The overrides in the host's file."""
    replaced: list[str]
    """The names of the existing networks that have the wrong driver."""
    notes: list[str]

    @property
    def here(self) -> list[str]:
        """The services of this host."""
        return [name for name, hosts in self.applied.placement.items() if self.applied.host in hosts]


def plan_up(project: Project, situation: Situation, request: Request) -> Plan:
    """Plan a typed or stored placement. Raises: Failure with all reasons for a refusal."""
    words, notes = (request.words, []) if request.words else _stored_words(project, situation)
    override, placement = override_of(project.config), place(project, words)
    _refuse(unknown_names(project, request.words, situation))
    _refuse(obstacles(project, words, override, situation))
    here, networks = [name for name in placement if situation.me in placement[name]], override.document["networks"]
    before = situation.applied.positions if situation.applied else {}
    positions = host_part.number(project, here, networks if request.keeps_addresses else (), before)
    applied = Applied(situation.me, placement, positions)
    stored = Stored(project.name, words, list(data.parted(project, placement, situation, "volume")))
    services = host_part.own_services(project, applied, networks) | host_part.other_services(project, applied)
    plan = Plan(stored, applied, networks, services, _replaced(project, networks, situation), notes)
    missing = list(_missing(project, plan, override, situation))
    _refuse((*_strangers(project, plan, situation), *(missing if request.starts else ())))
    if not request.is_forced and (risks := list(_risks(project, plan, situation))):
        _refuse((*risks, "Nothing was changed. To continue anyway, add --force."))
    notes += (*override.notes, *missing, *_differences(project, plan, override, situation))
    notes += _data_notes(project, plan, situation)
    if not request.keeps_addresses:
        notes.append("services do not keep their addresses at a restart, which needs Compose 2.27.1")
    if plan.replaced and not request.starts:
        notes.append(f"run 'weave compose-up' before 'docker compose up', to convert {listed(plan.replaced)}")
    return plan


def plan_undo(project: Project, situation: Situation, request: Request) -> Plan:
    """Plan the return to Docker's own networks. It needs nothing from the agent. Raises: Failure."""
    before = situation.applied or Applied("this host", place(project, situation.stored.placement), {})
    present = list(map(project.service_of, situation.containers))
    placement = {
        name: [before.host] if name in present else before.placement.get(name) or ["another host"]
        for name in project.services
    }
    applied, notes = Applied(before.host, placement, {}), []
    services = host_part.other_services(project, applied)
    replicated = (name for name, hosts in before.placement.items() if len(hosts) > 1)
    if elsewhere := listed((*services, *replicated)):
        notes.append(
            f"other hosts run {elsewhere}: this host's services lose their connection to those, and a later "
            "'docker compose up -d' starts all services here, without the data of other hosts"
        )
        if not request.is_forced:
            _refuse((*notes, "Nothing was changed. Place all services on this host first, or add --force."))
    plan = Plan(situation.stored, applied, {}, services, _replaced(project, {}, situation), notes)
    _refuse(_strangers(project, plan, situation))
    return plan


def outdated(project: Project, plan: Plan, situation: Situation) -> list[str]:
    """Return this host's services with a container on a network that is or was replaced, and their sidecars."""
    current = [network["Id"] for name, network in situation.networks.items() if name not in plan.replaced]
    services = [
        project.service_of(container)
        for container in situation.containers
        for name, endpoint in container.networks.items()
        if name in plan.replaced or endpoint.network_id not in ("", *current)
    ]
    present = list(map(project.service_of, situation.containers))
    return [name for name in plan.here if name in present and {name, *project.owners(name)} & set(services)]


def spanning_networks(project: Project, plan: Plan, situation: Situation) -> list[str]:
    """Return the keys of the networks that will have one of our drivers."""
    return [
        key
        for key, network in project.networks.items()
        if key in plan.networks
        or network.get("driver") in DRIVERS
        or (network.get("external") and situation.networks.get(network["name"], {}).get("Driver") in DRIVERS)
    ]


def publishers(project: Project, plan: Plan, situation: Situation) -> list[str]:
    """Return this host's services that publish a port on the gateway bridge's default address."""
    spanning, services = spanning_networks(project, plan, situation), []
    for name in plan.here:
        # A bridge of the project has its own gateway.
        outward = {key for key in project.networks_of(name) if not project.networks[key].get("internal")}
        ports = project.services[name].get("ports", ())
        if outward and outward <= set(spanning) and not all(port.get("host_ip") for port in ports):
            services.append(name)
    return services


def summary(plan: Plan, situation: Situation, request: Request) -> Iterator[str]:
    """Yield the lines that say what runs where, and what to do on the other hosts."""
    placement = plan.applied.placement
    running = (replica["Host"] for name in placement for replica in situation.replicas.get(name, ()))
    hosts = hosts_in((*plan.stored.placement, *situation.stored.placement, *running))
    for host in hosts:
        services = listed(name for name in placement if host in placement[name]) or "no service"
        yield f"{host}{' (this host)' if host == situation.me else ''}: {services}"
    if others := [host for host in hosts if host != situation.me]:
        command = shlex.join(("weave", "compose-up", *(["--force"] * request.is_forced), *plan.stored.placement))
        yield f"On {listed(others)}, run this in a copy of the project {plan.stored.project}, unless you already have:"
        yield f"  {command}"
    connected = [host["NickName"] for host in situation.hosts if host["State"] != NOT_CONNECTED]
    if down := listed(host for host in others if host not in connected):
        yield f"Not connected: {down}. Run it there when that host returns, or it keeps its former services."


def _refuse(reasons: Iterable[str]) -> None:
    if text := "\n".join(dict.fromkeys(reasons)):
        raise Failure(text)


def _stored_words(project: Project, situation: Situation) -> tuple[list[str], list[str]]:
    """Return the stored arguments without the services that have left the file, and a note on those."""
    words = situation.stored.placement
    if not words:
        hosts = listed(host["NickName"] for host in situation.hosts)
        raise Failure(f"{project.name} has no stored placement: name its hosts, {EXAMPLE}; the hosts are {hosts}")
    earlier = (*services_in(*words), *(situation.applied.placement if situation.applied else ()))
    gone = [name for name in earlier if name not in project.services and not project.is_partial]
    # After `down`, nothing shows whether a service had data, but its successor would have some too.
    is_succeeded = situation.applied is not None and any(
        name not in earlier and data.data_of(project, name, situation) for name in project.services
    )
    if with_data := listed(name for name in gone if is_succeeded or data.data_of(project, name, situation)):
        raise Failure(
            f"the Compose file no longer has {with_data}, and a renamed service could start on a host without its "
            f"data: repeat this command with the placement as arguments, which was: {shlex.join(words)}"
        )
    note = f"the Compose file no longer has {listed(gone)}; 'docker compose up -d --remove-orphans' removes containers"
    return without(words, gone), [note] if gone else []


def _replaced(project: Project, converted: Fields, situation: Situation) -> list[str]:
    return [
        network["name"]
        for key, network in project.networks.items()
        if (existing := situation.networks.get(network["name"])) and not network.get("external")
        if (existing["Driver"] == NAMED_DRIVER) != (key in converted or network.get("driver") == NAMED_DRIVER)
    ]


def _strangers(project: Project, plan: Plan, situation: Situation) -> Iterator[str]:
    for name in plan.replaced:
        users = (container for container in situation.containers if name in container.networks)
        if others := listed(it.name for it in users if project.service_of(it) not in project.services):
            yield (
                f"network {name} must be recreated, but is used by containers that are no service of {project.name}: "
                f"{others}; run 'docker network disconnect {shlex.quote(name)} CONTAINER' for each, repeat this "
                "command, and connect them again"
            )


def _missing(project: Project, plan: Plan, override: Override, situation: Situation) -> Iterator[str]:
    """Yield the external resources without which Compose would fail after the containers have stopped."""
    for key, name in override.external.items():
        if name not in situation.networks and set(project.members(key)) & set(plan.here):
            yield f"the external network {name} does not exist on this host; create it: {create_command(name)}"
    used = [mount["source"] for name, mount in project.mounts() if name in plan.here]
    for key, volume in project.config.get("volumes", {}).items():
        if volume.get("external") and key in used and (name := volume["name"]) not in situation.volumes:
            yield f"the external volume {name} does not exist on this host; create it: docker volume create {name}"


def _risks(project: Project, plan: Plan, situation: Situation) -> Iterator[str]:
    """Yield what needs `--force`."""
    if (name := situation.stored.project) not in ("", project.name):
        yield (
            f"these files were placed as the project {name}, but here it is named {project.name}, and would get "
            f"other networks and volumes: rename the directory, or add 'name: {name}' to the Compose file"
        )
    if situation.me not in hosts_in(plan.stored.placement):
        yield f"the placement does not name this host, {situation.me}, which would run no service"
    losses = list(data.moves(project, plan.applied.placement, situation))
    for volume, users in data.parted(project, plan.applied.placement, situation, "volume").items():
        if volume not in situation.stored.separate_volumes:
            losses.append(f"{users} share the volume {volume}, but each host would have its own: place them together")
    yield from (*losses, data.HOW_TO_COPY) if losses else ()


def _differences(project: Project, plan: Plan, override: Override, situation: Situation) -> Iterator[str]:
    """Yield what will not work as on one host, in one line for each kind."""
    placement = plan.applied.placement
    drivers = {name: situation.networks.get(name, {}).get("Driver") for name in override.external.values()}
    if names := listed(name for name, driver in drivers.items() if driver == "bridge"):
        yield f"these external networks are bridges, and stay local to this host: {names}"
    if names := listed(alias for alias, target in host_part.link_aliases(project, placement).items() if not target):
        yield f"these aliases of 'links' are ambiguous, and do not resolve across hosts: {names}; use service names"
    if names := listed(name for name, mount in project.mounts() if mount["source"].endswith("/docker.sock")):
        yield (
            f"Docker's socket shows {names} only the containers of one host; a reverse proxy finds all on "
            "the discovery socket (see --share-labels in 'weave help launch')"
        )
    if names := listed(name for name in plan.here if not project.scale(name)):
        yield f"not started, because the project's own files give them no replicas: {names}"


def _data_notes(project: Project, plan: Plan, situation: Situation) -> Iterator[str]:
    if shared := data.parted(project, plan.applied.placement, situation, "bind"):
        directories = "; ".join(f"{source} ({users})" for source, users in shared.items())
        yield f"each host has its own copy of these directories, although services share them: {directories}"
    if names := listed(name for name in plan.here if data.starts_empty(project, name, situation)):
        yield f"new on this host, and so with empty volumes and only this host's files: {names}"
    for container in situation.containers:
        anonymous = listed(mount.name for mount in container.mounts if re.fullmatch("[0-9a-f]{64}", mount.name))
        if anonymous and project.service_of(container) in project.services.keys() - plan.here:
            yield f"{container.name} leaves this host; its anonymous volumes stay until they are pruned: {anonymous}"
