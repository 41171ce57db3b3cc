"""Observes what the containers of a deployment resolve and reach, and what a reverse proxy reads about them.

Results name containers instead of addresses, so those of two deployments can be compared. The probes are sockets that
this process opens in the containers' network namespaces, because a `docker exec` for each would take minutes.
"""

import errno
import ipaddress
import itertools
import select
import socket
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from typing import NamedTuple

from dnslib import QTYPE, RCODE, DNSRecord

from datapath.netns import run_in
from tests.docker.versions.comparison.containers import Container, Identity, get
from tests.docker.versions.comparison.deployment import PROJECT, SERVICE, SHARED_PREFIX, Json, Projects, network_names
from tests.docker.versions.docker_pair import EXTERNAL
from tests.support.docker_host import DockerHost

EXTERNAL_NAMES = ("outside.example", "missing.example", "missing")
OTHER_TYPES = ("AAAA", "MX", "TXT")
QUERY_TIMEOUT_S = 10.0
BATCH_SIZE = 24
"""The queries that a container has in flight. Four containers stay below Docker's limit of 100 forwarded ones."""
SILENCE_S = 0.5
"""The probes end after this time without a packet. The caller repeats an observation that missed a late one."""
NO_ROUTE = (errno.ENETUNREACH, errno.EHOSTUNREACH)
UNROUTED = "no route"

Containers = Mapping[Identity, Container]


class Question(NamedTuple):
    """Something that is observed in both deployments."""

    kind: str
    """A DNS record type, `reach`, `route`, or `listing`."""
    asker: Identity | int
    """A container, or for `listing` the index of the reverse proxy's host."""
    subject: str | Identity
    """A DNS name, or a container."""
    aspect: str = ""
    """Which name of that container is resolved, or which part of its listing is read."""


class Unreachable(NamedTuple):
    """An address of a container that the asker resolves, but cannot reach."""

    container: Identity


Answers = dict[Question, object]


def observe_containers(containers: Containers, projects: Projects) -> Answers:
    """Return what each container resolves and reaches. Those in the host's namespace, or in none, are left out."""
    attached = {identity: it for identity, it in containers.items() if it.addresses or it.is_sidecar}
    reached = _reached_addresses(attached)
    answers: Answers = {}
    clients = [_Client(it, attached, reached[it.identity], it.is_internal(projects)) for it in attached.values()]
    with ThreadPoolExecutor(4) as pool:
        for part in pool.map(lambda client: client.ask(projects), clients):
            answers |= part
    return answers


def observe_listing(containers: Containers, host: DockerHost, socket_path: str, index: int) -> Answers:
    """Return what a reverse proxy reads from a socket of a host, as the answers of the asker `index`."""
    answers: Answers = {Question("listing", index, identity, "listed"): False for identity in containers}
    for summary in get(host, socket_path, "/containers/json"):
        details = get(host, socket_path, f"/containers/{summary['Id']}/json")
        container = next((it for it in containers.values() if it.details["Id"][:12] == summary["Id"][:12]), None)
        if container is None:
            answers[Question("listing", index, summary["Names"][0], "listed")] = True
            continue
        mode, _, owner = details["HostConfig"]["NetworkMode"].partition(":")
        # Traefik and Prometheus follow a sidecar to the owner of its namespace.
        owners = (get(host, socket_path, f"/containers/{owner}/json"),) if mode == "container" else (summary, details)
        aspects = _listed_aspects(container, summary, details)
        aspects["networks"] = {pair for it in owners for pair in _listed_networks(it, container, containers)}
        answers |= {Question("listing", index, container.identity, name): value for name, value in aspects.items()}
    return answers


class _Client:
    """The view of one container."""

    def __init__(
        self, container: Container, containers: Containers, reached: Mapping[str, Identity], is_internal: bool
    ) -> None:
        self._container = container
        self._containers = containers
        self._reached = reached
        self._server = container.dns_server()
        self._is_internal = is_internal
        self._ids = itertools.count(1)

    def ask(self, projects: Projects) -> Answers:
        """Return all questions of this container, with their answers."""
        asker = self._container.identity
        answers: Answers = {Question("route", asker, EXTERNAL): self._default_route()}
        answers |= {Question("reach", asker, other): other in self._reached.values() for other in self._containers}
        with _socket_in(self._container) as sock:
            sock.settimeout(QUERY_TIMEOUT_S)
            queries = list(self._queries(projects))
            for start in range(0, len(queries), BATCH_SIZE):
                for question, answer in self._resolve(sock, queries[start : start + BATCH_SIZE]):
                    answers[question] = answer | answers.get(question, frozenset())
        return answers

    def _queries(self, projects: Projects) -> Iterator[tuple[Question, str]]:
        """Yield the questions for DNS, each with the name to look up."""
        asker = self._container.identity
        # Without a route to an upstream server, Docker 20.10 drops a query, so each unknown name takes seconds.
        scope = [asker.project] if self._is_internal else list(projects)
        for name in sorted({name for project in scope for name in _names_in(projects, project)}):
            for kind in ("A",) if self._is_internal else ("A", *OTHER_TYPES):
                yield Question(kind, asker, name), name
        for name in () if self._is_internal else EXTERNAL_NAMES:
            yield from ((Question(kind, asker, name), name) for kind in ("A", *OTHER_TYPES))
        for identity, other in self._containers.items():
            if identity.project in scope:
                yield Question("A", asker, identity, "name"), other.name
                yield Question("A", asker, identity, "short ID"), other.details["Id"][:12]
        for address, identity in self._reached.items():
            yield Question("PTR", asker, identity), ipaddress.ip_address(address).reverse_pointer

    def _resolve(
        self, sock: socket.socket, queries: Sequence[tuple[Question, str]]
    ) -> Iterator[tuple[Question, frozenset[object]]]:
        """Send queries at once, and yield their answers."""
        pending = {next(self._ids): query for query in queries}
        for ident, (question, name) in pending.items():
            query = DNSRecord.question(name, question.kind)
            query.header.id = ident
            sock.sendto(query.pack(), (self._server, 53))
        while pending:
            try:
                response = DNSRecord.parse(sock.recv(65_535))
            except TimeoutError:
                break
            if response.header.id in pending:
                question, _ = pending.pop(response.header.id)
                yield question, self._answer(question, response)
        for question, _ in pending.values():
            yield question, frozenset({"NXDOMAIN" if self._is_internal else "no response"})

    def _answer(self, question: Question, response: DNSRecord) -> frozenset[object]:
        """Return the containers or other data in a response; `NODATA` or the error if it has none."""
        records = [str(record.rdata) for record in response.rr if QTYPE[record.rtype] == question.kind]
        if response.header.rcode:
            # On an internal network, the error for an unknown name depends on the version of Docker.
            return frozenset({"NXDOMAIN" if self._is_internal else RCODE[response.header.rcode]})
        if question.kind == "PTR":
            records = [name.replace(self._containers[question.subject].name, "NAME", 1) for name in records]
        return frozenset(map(self._target, records) if question.kind == "A" else records) or frozenset({"NODATA"})

    def _target(self, address: str) -> object:
        if address in self._reached:
            return self._reached[address]
        owner = _owner(address, self._container.host, self._containers)
        return Unreachable(owner.identity) if owner else address

    def _default_route(self) -> object:
        """Return the container that has the source address of external traffic, which clusters announce to peers."""
        with _socket_in(self._container) as sock:
            if sock.connect_ex((EXTERNAL, 53)) in NO_ROUTE:
                return UNROUTED
            address = sock.getsockname()[0]
            return self._reached.get(address, address)


def _names_in(projects: Projects, project: str) -> Iterator[str]:
    """Yield the DNS names that a project's file defines."""
    for name, service in projects[project]["services"].items():
        networks = service.get("networks", ["default"])
        yield name
        yield from (service[key] for key in ("hostname", "container_name") if key in service)
        yield from (link.rpartition(":")[2] for link in service.get("links", ()))
        yield from (f"{name}.{network_names(projects, project)[key]}" for key in networks)
        if isinstance(networks, dict):
            yield from (alias for network in networks.values() for alias in (network or {}).get("aliases", ()))


def _reached_addresses(containers: Containers) -> dict[Identity, dict[str, Identity]]:
    """Send a datagram from each container to every address; return for each who echoed it, by address."""
    reached: dict[Identity, dict[str, Identity]] = {identity: {} for identity in containers}
    identities = list(containers)
    with ExitStack() as stack:
        sockets = [stack.enter_context(_socket_in(container)) for container in containers.values()]
        for sock in sockets:
            sock.bind(("", 0))
        for asker, sock in enumerate(sockets):
            for target, container in enumerate(containers.values()):
                for address in container.addresses.values():
                    _send(sock, f"request {asker} {target} {address}", (address, sockets[target].getsockname()[1]))
        while ready := select.select(sockets, [], [], SILENCE_S)[0]:
            for sock in ready:
                data, source = sock.recvfrom(100)
                kind, asker, target, address = data.decode().split()
                # Bridges on different hosts have the same addresses, so a datagram may reach the wrong container.
                if kind == "request" and sock is sockets[int(target)]:
                    _send(sock, f"reply {asker} {target} {address}", source)
                elif kind == "reply" and sock is sockets[int(asker)]:
                    reached[identities[int(asker)]][address] = identities[int(target)]
    return reached


def _send(sock: socket.socket, text: str, destination: tuple[str, int]) -> None:
    try:
        sock.sendto(text.encode(), destination)
    except OSError as error:
        if error.errno not in NO_ROUTE:
            raise


def _socket_in(container: Container) -> socket.socket:
    """Open a UDP socket in a container's network namespace."""
    return run_in(str(container.namespace), lambda: socket.socket(socket.AF_INET, socket.SOCK_DGRAM))


def _owner(address: str, host: DockerHost, containers: Containers) -> Container | None:
    """Return the container that has an address; that on `host` if bridges of several hosts use the address."""
    owners = (container for container in containers.values() if address in container.addresses.values())
    return min(owners, key=lambda container: container.host is not host, default=None)


def _listed_aspects(container: Container, summary: Json, details: Json) -> dict[str, object]:
    labels = {*summary["Labels"].items(), *details["Config"]["Labels"].items()}
    shared = {(key, value) for key, value in labels if key.startswith(SHARED_PREFIX) or key in (PROJECT, SERVICE)}
    return {
        "listed": True,
        "name": f"/{container.name}" in summary["Names"] and details["Name"] == f"/{container.name}",
        "shared labels": shared,
        "other labels": {key for key, _ in labels - shared},
        # Prometheus reads the list, and Traefik the details.
        "ports in the list": {f"{port['PrivatePort']}/{port['Type']}" for port in summary["Ports"] or ()},
        "ports": {port if "/" in port else f"{port}/tcp" for port in details["NetworkSettings"]["Ports"]},
        "published ports": {port["PublicPort"] for port in summary["Ports"] or () if "PublicPort" in port},
        "health": (details["State"].get("Health") or {}).get("Status"),
    }


def _listed_networks(entry: Json, listed: Container, containers: Containers) -> Iterator[tuple[str, object, str]]:
    """Yield each network's name in a listing, the container that has the address there, and on which network."""
    for name, network in entry["NetworkSettings"]["Networks"].items():
        address = network.get("IPAddress", "")
        if owner := _owner(address, listed.host, containers):
            yield name, owner.identity, next(actual for actual, own in owner.addresses.items() if own == address)
        else:
            yield name, address, ""
