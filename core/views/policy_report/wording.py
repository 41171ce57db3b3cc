"""Names services, and words the changes of a report."""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence, Set

from core.containers.published_ports import PUBLISHED_MAX
from core.ordered_set import OrderedSet
from core.types import address_text, is_v4
from core.views.paths.known_containers import KnownContainer
from core.views.paths.paths import Paths
from core.views.policy_report.changes import Change, Effect, Extent, Kind
from core.views.why.dependencies import needed_services
from core.wording.lists import NAMES_MAX, abridged_set

LINES_SHOWN = 50
"""The lines of cuts, of openings, or of warnings."""
TITLES = {Effect.NOT_EXAMINED: "Not examined:", Effect.OPENED: "{} opens:", Effect.CUT: "{} cuts:"}
TEMPLATES = {
    Kind.UNRESTRICTED: "{subject} traffic of {targets}, which its policies no longer restrict",
    Kind.PAIR: "{sources} to {targets}",
    Kind.UNEXPOSED: "unexposed ports of {targets}",
    Kind.OUTSIDE: "{sources} to the outside",
    Kind.EXTERNAL_NAMES: "DNS lookups of external names by {sources}",
    Kind.IMPORT: "{sources} to the import {subject}",
    Kind.PUBLISHED: "the published port {subject} of {targets}",
    Kind.HOST: "the host's own programs to {targets}",
    Kind.EXPOSED_HOSTS: "{sources} to {targets}",
    Kind.EXPORT: "the export {subject} to {targets}",
    Kind.BINDINGS: f"any published ports of {{targets}} beyond its first {PUBLISHED_MAX} bindings",
    Kind.UNPUBLISHED: "{targets}, whose networks no host has published",
    Kind.BUDGET: "{subject}, because the report has reached its limit of work",
    Kind.OVERRULED: "what Kubernetes overrules",
}
ADMIT_HOST = "to admit them, such as a proxy on the host's network, add 'ipBlock: {cidr: 127.0.0.1/32}' under 'from'"
PATHS = {
    Kind.PAIR: "of their networks",
    Kind.EXPOSED_HOSTS: "of their networks",
    Kind.OUTSIDE: "addresses",
    Kind.IMPORT: "of its hosts",
}
"""What the paths of one line differ in. For the other kinds, that is the client."""


class Wording:
    """The names of one report."""

    def __init__(self, paths: Paths, namespaces: Set[str]) -> None:
        """`namespaces` are those of the policies. If there is only one, names omit it."""
        self._paths = paths
        self._own_prefix = f"{min(namespaces)}/" if len(namespaces) == 1 else ""
        self._replicas = Counter(_service_of(it) for it in paths.containers if it.interfaces or it.bridges)
        self._exported = {end.address for it in paths.snapshot.reported.services for end in it.endpoints}

    def names(self, containers: Iterable[KnownContainer]) -> str:
        """Name services, with the number of their replicas."""
        services: dict[tuple[str, str], list[KnownContainer]] = {}
        for container in OrderedSet(containers):
            services.setdefault(_service_of(container), []).append(container)
        return abridged_set(self._name(*service, replicas) for service, replicas in services.items())

    def sections(self, changes: Sequence[Change], cause: str) -> Iterator[str]:
        """Yield a title and the lines for each effect that some change has, the cuts last."""
        for effect, title in TITLES.items():
            if section := [change for change in changes if change.difference.effect is effect]:
                yield title.format(cause)
                yield from (f"  {self._line(change)}" for change in section[:LINES_SHOWN])
                if len(section) > LINES_SHOWN:
                    yield f"  and {len(section) - LINES_SHOWN} more"

    def _name(self, project: str, service: str, replicas: Sequence[KnownContainer]) -> str:
        name = (f"{project}/{service}" if project else service).removeprefix(self._own_prefix)
        count, total = len(replicas), self._replicas[project, service]
        if count < total:
            return f"{name} ({count} of {total}, on {abridged_set(self._paths.labels.of(it.peer) for it in replicas)})"
        return f"{name} ({count})" if count > 1 else name

    def _line(self, change: Change) -> str:
        sources, targets = self._clients(change.sources), self.names(change.targets)
        line = TEMPLATES[change.kind].format(sources=sources, targets=targets, subject=change.subject)
        if change.kind is Kind.PAIR and {*change.sources} == {*change.targets}:
            line = f"among {sources.rstrip(',')}"
        if change.container_port:
            line += f" (container port {change.container_port})"
        line += _extent(change)
        if change.difference.effect is Effect.CUT:
            needs = needed_services(change.sources, change.targets, self._paths.snapshot.context.config.domain)
            if lost := abridged_set(f"{client} depends on {server}" for client, server in needs):
                line += f"; {lost}"
            if change.kind is Kind.HOST:
                line += f"; {ADMIT_HOST}"
            if change.kind is Kind.EXPOSED_HOSTS and not change.sources[0].is_container:
                line += f"; {_admit_exposed_host(change)}"
        return line

    def _clients(self, clients: Sequence[KnownContainer]) -> str:
        """A container with external clients may be a proxy, which a long list must not hide."""
        is_long = len(set(map(_service_of, clients))) > NAMES_MAX
        entrances = self.names(filter(self._has_external_clients, clients)) if is_long else ""
        return f"{self.names(clients)}, including {entrances}," if entrances else self.names(clients)

    def _has_external_clients(self, container: KnownContainer) -> bool:
        is_published = container.record is not None and bool(container.record.published)
        return is_published or not self._exported.isdisjoint(container.addresses)


def _service_of(container: KnownContainer) -> tuple[str, str]:
    return container.project, container.service or container.name


def _admit_exposed_host(change: Change) -> str:
    host = change.sources[0]
    own = next(cidr.address for cidr in host.interfaces if any(target.reaches(cidr) for target in change.targets))
    block = f"{address_text(own)}/{32 if is_v4(own) else 128}"
    return f"to admit {host.name}, add 'ipBlock: {{cidr: {block}}}' under 'from'"


def _extent(change: Change) -> str:
    difference = change.difference
    match difference.extent:
        case Extent.ALL if difference.effect is Effect.OPENED and change.kind in (Kind.PUBLISHED, Kind.EXPORT):
            return ", for all clients"
        case Extent.SOME_PATHS:
            return f", for some {PATHS.get(change.kind, 'clients')}"
        case Extent.ON_PORTS:
            return f", on {abridged_set(port.text for port in difference.ports)}"
        case Extent.EXCEPT_PORTS:
            return f", except on {abridged_set(port.text for port in difference.ports)}"
        case Extent.UNKNOWN:
            return ", because that depends on an unknown address"
    return ""
