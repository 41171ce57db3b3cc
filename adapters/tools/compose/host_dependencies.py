"""Finds the connections between services that run through their host, and that a placement cuts. It performs no I/O.

A service with `network_mode: host` reaches another one at `localhost` and a published port. Other services do the same
at `host.docker.internal`. Neither name follows the server to another host.

The Compose files show such a connection by `depends_on`, or by an address in the environment or the command. It may
also be set in the application's own files, so a service on the host's network gets a tentative note without evidence.
"""

import re
import shlex
from collections.abc import Collection, Iterator, Sequence
from typing import NamedTuple

from adapters.tools.compose.project import Port, Project, Service, listed
from adapters.tools.compose.stored import Placement
from core.wording.lists import abridged

LOOPBACK_NAMES = ("localhost", "127.0.0.1", "[::1]")
GATEWAY_NAMES = ("host.docker.internal", "172.17.0.1")
"""Besides those that a service maps to `host-gateway` itself."""
COMMANDS_MAX = 3
"""The ports of one server for which a note has a command."""
SERVICE_NAME_SIZE_MAX = 62
"""As in `core.services.commands`, which is too slow to import."""


class _Client(NamedTuple):
    """A service that can reach ports of its host."""

    name: str
    host_name: str
    """What it calls its host."""
    ports: Sequence[str]
    """The ports of the host that its settings name."""
    has_open_mention: bool
    """Its settings also name the host without a port."""
    is_on_host_network: bool


def cut_connections(
    project: Project, placement: Placement, spanning: Collection[str], *, is_new: bool
) -> Iterator[str]:
    """Yield the notes. `spanning` has the keys of our networks; only a placement that `is_new` gets tentative notes."""
    for client in filter(None, (_client(project, name) for name in project.services)):
        without_evidence = []
        for server in project.services:
            hosts = [host for host in placement.get(client.name, ()) if host not in placement.get(server, ())]
            if not hosts or not placement.get(server) or not _listens_on_host(project, server):
                continue
            if _is_client_of(project, client, server):
                fault = f"on {listed(hosts)}, {client.name} cannot reach {server} at {client.host_name}"
            elif is_new and _may_be_client_of(project, client, server):
                fault = f"if {client.name} connects to {server} at {client.host_name}, that fails on {listed(hosts)}"
            else:
                if is_new and client.is_on_host_network and _published(project, server):
                    without_evidence.append(server)
                continue
            remedy = _remedy(project, client, server, hosts=hosts, placement=placement, spanning=spanning)
            yield f"{fault}, because {server} runs elsewhere: place them on the same hosts{remedy}"
        if without_evidence:
            yield (
                f"{client.name} uses the host's network, and does not find {listed(without_evidence)} at localhost on "
                "another host; if it needs to, forward the ports to its host with 'weave service export'"
            )


def _client(project: Project, name: str) -> _Client | None:
    service, owner = project.services[name], _namespace_owner(project, name)
    is_on_host_network = owner.network_mode == "host"
    names = (*(LOOPBACK_NAMES if is_on_host_network else ()), *owner.host_aliases, *GATEWAY_NAMES)
    settings = " ".join((*service.environment.values(), *service.arguments))
    mentions = re.findall(rf"(?<![\w.-])({'|'.join(map(re.escape, names))})(?![\w.-])(?::([0-9]+))?", settings)
    if not (mentions or is_on_host_network or owner.host_aliases):
        return None
    ports = [port for _, port in mentions if port]
    has_open_mention = len(ports) < len(mentions) or (bool(owner.host_aliases) and not mentions)
    if len(ports) < len(mentions):
        # The port may have a setting of its own, as in MQTT_HOST and MQTT_PORT.
        ports += re.findall(r"(?<![\w.])[0-9]{2,5}(?![\w.])", settings)
    return _Client(name, mentions[0][0] if mentions else names[0], ports, has_open_mention, is_on_host_network)


def _namespace_owner(project: Project, name: str) -> Service:
    service = project.services[name]
    mode, _, owner = service.network_mode.partition(":")
    return project.services.get(owner, service) if mode == "service" else service


def _published(project: Project, name: str) -> list[Port]:
    return [port for port in project.services[name].ports if port.published.isdecimal()]


def _listens_on_host(project: Project, name: str) -> bool:
    return _namespace_owner(project, name).network_mode == "host" or bool(_published(project, name))


def _is_client_of(project: Project, client: _Client, server: str) -> bool:
    """Return whether the Compose files show that a client connects to a server through the host."""
    if any(port.published in client.ports for port in _published(project, server)):
        return True
    # Between two services on a network, a dependency is found by its name.
    uses_host = client.is_on_host_network or _namespace_owner(project, server).network_mode == "host"
    return uses_host and server in project.services[client.name].depends_on


def _may_be_client_of(project: Project, client: _Client, server: str) -> bool:
    """Return whether the Compose files name the host with a port that may be the server's, or with none."""
    if client.has_open_mention:
        return True
    # A server on the host's network may have any port that no other service publishes.
    published = [port.published for name in project.services for port in _published(project, name)]
    names_other_port = any(port not in published for port in client.ports)
    return names_other_port and _namespace_owner(project, server).network_mode == "host"


def _remedy(
    project: Project,
    client: _Client,
    server: str,
    *,
    hosts: Sequence[str],
    placement: Placement,
    spanning: Collection[str],
) -> str:
    """Return the alternative to a common host, if there is one, as the end of a sentence."""
    client_networks = [key for key in _namespace_owner(project, client.name).networks if key in spanning]
    if _namespace_owner(project, server).network_mode == "host":
        if not client_networks:
            return f", or let {client.name} connect to an address of {listed(placement[server])}"
        return _import_remedy(project, server, placement[server][0], client_networks[0])
    published = _published(project, server)
    ports = [port for port in published if port.published in client.ports] or published
    networks = [key for key in project.services[server].networks if key in spanning]
    if any(key in networks for key in client_networks):
        return f", or let {client.name} connect to {listed(f'{server}:{port.target}' for port in ports)}"
    if not networks:
        return ""
    commands = [_export_command(project, server, port, hosts, networks[0]) for port in ports]
    is_local = any(port.host_address for port in ports)
    warning = "; unlike your 'ports', an export is open on all addresses of its host" if is_local else ""
    return f", or run {abridged(list(dict.fromkeys(commands)), COMMANDS_MAX)}{warning}"


def _export_command(project: Project, server: str, port: Port, hosts: Sequence[str], network: str) -> str:
    is_udp = port.protocol == "udp"
    name = _service_name(f"{project.name}-{server}-{port.published}{'-udp' if is_udp else ''}")
    words = ["weave", "service", "export", name, f"{port.published}{'/udp' if is_udp else ''}"]
    words += (word for host in hosts for word in ("--on", host))
    words += ("--network", project.networks[network].name, "--to", f"{server}:{port.target}")
    return f"'{shlex.join(words)}'"


def _import_remedy(project: Project, server: str, host: str, network: str) -> str:
    name = _service_name(f"{project.name}-{server}")
    words = ("weave", "service", "import", name, "ADDRESS:PORT", "--on", host)
    command = shlex.join((*words, "--network", project.networks[network].name))
    return f", or run '{command}' with an address of {host} and the port of {server}, and connect to {name}"


def _service_name(text: str) -> str:
    return re.sub("[^a-z0-9_-]", "-", text.lower())[-SERVICE_NAME_SIZE_MAX:].strip("-")
