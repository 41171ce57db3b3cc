"""Explains a service (a load-balanced port): which host defined it, its healthy backends, and earlier definitions."""

from collections.abc import Iterator

from core.facts.keys import service_key
from core.facts.record_register import RecordRegister
from core.facts.types import EndpointRecord, JoinedRecord, ServiceRecord
from core.services.command_text import command_of
from core.services.listen_address import port_text
from core.services.projects import project_of
from core.services.registry import REMOVED, is_valid_service
from core.services.status import ServiceStatus
from core.types import PeerName, address_text
from core.views.why.evidence import Evidence, ParsedFact, Step, cited

EARLIER_MAX = 20
"""Earlier forms that are shown; of more, the newest."""


def services(evidence: Evidence) -> tuple[str, ...]:
    """Return the names of all present and removed services."""
    return tuple(dict.fromkeys(fact.body.name for fact in evidence.live(ServiceRecord) if _is_valid(fact)))


def service_steps(evidence: Evidence, name: str) -> tuple[str, tuple[Step, ...]]:
    """Return a headline and the steps that explain a service, even if it was removed."""
    facts = {fact.peer: fact for fact in evidence.live(ServiceRecord) if _is_valid(fact) and fact.body.name == name}
    register = RecordRegister({peer: fact.body for peer, fact in facts.items()})
    newest = facts[PeerName(register.heads[0])]
    losers = [facts[PeerName(holder)] for holder in register.losers]
    others = (*_concurrent(evidence, losers), *_earlier(evidence, [newest, *losers], list(facts.values())))
    record = newest.body
    received = evidence.heard(newest, record.at_ms)
    if record.kind == REMOVED:
        last_change = Step(
            f"{_writer(evidence, newest)} removed it{received}", record.at_ms, newest.cited, is_main=True
        )
        return f"service {name} was removed", (last_change, *others)
    status = _status_of(evidence, name)
    hosts = evidence.listed(record.hosts) or "all hosts"
    answering = f"healthy endpoints: {status.answering}"
    if not status.is_served:
        answering += ", but no reachable host serves the port"
    subject = f"service {name} on the network {record.network}" if record.network else f"service {name}"
    headline = f"{subject}: port {status.port_text} on {hosts} {_forwarding_text(record)}; {answering}"
    text = f"{_writer(evidence, newest)} defined it (service {record.kind}){received}"
    last_change = Step(text, record.at_ms, newest.cited, is_main=True)
    return headline, (
        *_problem_steps(status),
        last_change,
        *_client_address(status),
        *_projects(record),
        *_joined(evidence, record),
        *_endpoint_steps(evidence, record, status),
        *others,
    )


def _status_of(evidence: Evidence, name: str) -> ServiceStatus:
    """Prefer the running agent's status, which also knows this host's failed checks and occupied ports."""
    snapshot = evidence.agent.snapshot
    for service in () if snapshot is None else snapshot.status.services:
        if service.name == name:
            return service
    return next(service for service in evidence.past.services() if service.name == name)


def _is_valid(fact: ParsedFact[ServiceRecord]) -> bool:
    return is_valid_service(fact.body) and fact.key == service_key(fact.body.name)


def _writer(evidence: Evidence, fact: ParsedFact[ServiceRecord]) -> str:
    return evidence.of(fact.body.writer or fact.peer)


def _forwarding_text(record: ServiceRecord) -> str:
    former = f" (to {', '.join(record.former)} until one of those is healthy)" if record.former else ""
    return f"forwards to {', '.join(record.targets)}{former}"


def _client_address(status: ServiceStatus) -> Iterator[Step]:
    if status.keeps_client_address:
        text = "it keeps the client's address, so replies return through the exporting host"
        yield Step(text, depth=1, is_main=True)


def _projects(record: ServiceRecord) -> Iterator[Step]:
    for target in record.targets:
        if project := project_of(record, target):
            yield Step(f"{target} selects only containers of the project {project}", depth=1)


def _joined(evidence: Evidence, record: ServiceRecord) -> Iterator[Step]:
    """Yield the addresses that the service's hosts have in its named network, or why they have none."""
    for fact in evidence.live(JoinedRecord):
        body, host = fact.body, evidence.of(fact.peer)
        if body.network != record.network:
            continue
        if body.problem:
            yield Step(f"{host} cannot join the network: {body.problem}", depth=1, is_main=True)
        elif body.address and (not record.hosts or fact.peer in record.hosts):
            yield Step(f"{host} has the address {body.address} in {body.network}", depth=1)


def _problem_steps(status: ServiceStatus) -> Iterator[Step]:
    if status.problem:
        yield Step(status.problem, is_main=True)
    if status.advice:
        yield Step(status.advice, depth=1, is_main=True)
    for caveat in status.caveats:
        yield Step(caveat, is_main=True)


def _endpoint_steps(evidence: Evidence, record: ServiceRecord, status: ServiceStatus) -> Iterator[Step]:
    """Yield the state of each endpoint, and cite the facts with which its host has published it."""
    published: dict[tuple[PeerName, int, int], list[ParsedFact[EndpointRecord]]] = {}
    for fact in evidence.live(EndpointRecord):
        body = fact.body
        is_of_service = (body.service, body.network) == (record.name, record.network)
        if is_of_service and body.target in (*record.targets, *record.former):
            published.setdefault((fact.peer, body.address, body.port), []).append(fact)
    for endpoint in status.endpoints:
        host, address = evidence.of(endpoint.peer), f"{address_text(endpoint.address)} port {endpoint.port}"
        if endpoint.problem:
            yield Step(f"the endpoint {address} on {host} is not healthy: {endpoint.problem}", depth=1, is_main=True)
            continue
        for fact in published.get((endpoint.peer, endpoint.address, endpoint.port), ()):
            text = f"{host} reports {address} as a healthy endpoint for {fact.body.target}"
            yield Step(text, fact.body.at_ms, fact.cited, 1, is_main=True)


def _concurrent(evidence: Evidence, losers: list[ParsedFact[ServiceRecord]]) -> Iterator[Step]:
    """Yield the losing versions of a conflict."""
    for command, fact in {command_of(fact.body, evidence.of): fact for fact in losers}.items():
        text = f"{_writer(evidence, fact)} concurrently ran '{command}', which is not in force"
        yield Step(text, fact.body.at_ms, fact.cited, 1, is_main=True)


def _earlier(
    evidence: Evidence, current: list[ParsedFact[ServiceRecord]], revisions: list[ParsedFact[ServiceRecord]]
) -> Iterator[Step]:
    """Yield previous definitions, newest first.

    Some may still be in the stream of a host that has not seen the newest.
    """
    name = current[0].body.name
    replaced = [fact for fact in evidence.replaced(ServiceRecord) if fact.body.name == name and _is_valid(fact)]
    before = {(fact.origin, fact.seq): fact for fact in (*replaced, *revisions) if fact not in current}
    order = sorted(before.values(), key=lambda fact: (fact.body.revision, fact.peer), reverse=True)
    for fact in order[:EARLIER_MAX]:
        record = fact.body
        port = port_text(record.protocol, record.listen_address, record.port)
        how = "removed it" if record.kind == REMOVED else f"had its port {port}"
        where = "" if record.kind == REMOVED else f" {_forwarding_text(record).replace('forwards', 'forward', 1)}"
        yield Step(f"previously, {_writer(evidence, fact)} {how}{where}", record.at_ms, cited(fact.origin, fact.seq), 1)
    if evidence.history_error:
        yield Step(f"previous definitions are unknown: {evidence.history_error}", depth=1)
