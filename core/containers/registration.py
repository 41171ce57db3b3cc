"""Registers the DNS names and the policy labels of containers on the plugin's networks.

libnetwork attaches an endpoint without naming its container, so both follow from `core.containers.tracker`. They are
removed with the attachment, never by a description. The other runtimes send them with their attach requests.
"""

from dataclasses import replace
from typing import NamedTuple, Protocol

from core.component import Component
from core.containers.description import UNKNOWN, Description, Endpoint
from core.containers.names import dns_names, network_names, project_names
from core.containers.tracker import Container, Tracker
from core.context import Context
from core.defaults import IFNAME
from core.events import SetWorkload
from core.facts.keys import attachment_key, read_container_key
from core.facts.types import AttachmentRecord, ContainerRecord, put
from core.health.diagnostic import ReportedProblem, alarm
from core.health.problems import Problem
from core.log_level import LogLevel
from core.types import Address, cidr_of

TIMER = "registration"
RETRY_MS = 10_000
"""The interval between attempts while this host has no room for a container's names or labels."""


class Names(Protocol):
    """See `core.dns.registry`."""

    def set_names(
        self,
        container: str,
        names: tuple[str, ...],
        addresses: tuple[Address, ...],
        *,
        in_project: tuple[str, ...],
        in_network: tuple[str, ...],
    ) -> str:
        """Replace the automatic names of a container; return why that is refused, or an empty string."""

    def endpoints_changed(self, container: str, before: tuple[Address, ...], after: tuple[Address, ...]) -> None:
        """Let the manually added names of a container follow its addresses."""


class Workloads(Protocol):
    """See `core.policy.workloads`."""

    def why_refused(self, command: SetWorkload) -> str:
        """Return why a workload cannot be published, or an empty string."""

    def write(self, command: SetWorkload) -> None:
        """Write a workload's facts, unless they are unchanged."""


class _Identity(NamedTuple):
    workload: SetWorkload
    names: tuple[str, ...]
    project_names: tuple[str, ...]
    network_names: tuple[str, ...]
    addresses: tuple[Address, ...]


class Registration(Component):
    """Writes names and labels when they change, so a name that the user has removed stays removed until then."""

    timers = (TIMER,)

    def __init__(self, context: Context, tracker: Tracker, names: Names, workloads: Workloads) -> None:
        self._context = context
        self._tracker = tracker
        self._names = names
        self._workloads = workloads
        self._registered: dict[str, tuple[_Identity, ...]] = {}
        """What was last written for each container."""
        self._refused: dict[str, ReportedProblem] = {}
        self._is_retry_due = False
        published = context.facts.of(context.me, ContainerRecord)
        self._cidrs = {read_container_key(key): record.addresses for key, record in published}
        """The addresses that each container had when it last changed."""

    def problems(self) -> list[ReportedProblem]:
        """Return an alarm for each container whose names or labels a limit has refused."""
        return list(self._refused.values())

    def timer(self, _name: str) -> None:
        """Try the containers again for which there was no room."""
        self._is_retry_due = True

    def facts_changed(self) -> None:
        """Register the containers that have changed."""
        retried, self._is_retry_due = tuple(self._refused) if self._is_retry_due else (), False
        for ident in dict.fromkeys((*self._tracker.changed, *retried)):
            container = self._tracker.containers.get(ident, Container())
            self._restore_networks(container)
            self._move_manual_names(ident, container)
            identities = self._identities(ident)
            if identities != self._registered.get(ident, ()) or ident in self._refused:
                self._register(ident, identities)

    def _restore_networks(self, container: Container) -> None:
        """Add the network's name to attachments that were adopted from the kernel, which does not store it."""
        for item in container.endpoints:
            record = container.attachments.get(item.holder)
            if item.is_named and record is not None and not record.network:
                self._context.write(put(attachment_key(item.holder, IFNAME), replace(record, network=item.network)))

    def _move_manual_names(self, ident: str, container: Container) -> None:
        """`weave dns-add` uses a container's own ID, whose exit is reported only if it is attached under that."""
        before = self._cidrs.pop(ident, ())
        if self._context.facts.get(self._context.me, attachment_key(ident, IFNAME), AttachmentRecord) is not None:
            return
        if after := tuple(cidr for record in container.attachments.values() for cidr in record.addresses):
            self._cidrs[ident] = after
        if before != after:
            self._names.endpoints_changed(ident, _addresses(before), _addresses(after))

    def _identities(self, ident: str) -> tuple[_Identity, ...]:
        container = self._tracker.containers.get(ident)
        if container is None or container.description is None or container.description.state == UNKNOWN:
            return ()
        attached = container.attachments
        return tuple(
            self._identity(container.description, item, attached[item.holder].addresses, container.named_network(item))
            for item in container.endpoints
            if item.holder in attached
        )

    def _identity(self, description: Description, endpoint: Endpoint, cidrs: tuple[str, ...], named: str) -> _Identity:
        holder, domain, has_dns = endpoint.holder, self._context.config.domain, self._context.config.dns
        return _Identity(
            SetWorkload(holder, description.namespace, description.name, holder, description.policy_labels),
            dns_names(description, domain, aliases=endpoint.aliases) if has_dns and not named else (),
            project_names(description, domain, endpoint.aliases) if has_dns and not named else (),
            network_names(description, named, endpoint.aliases) if has_dns and named else (),
            _addresses(cidrs),
        )

    def _register(self, ident: str, identities: tuple[_Identity, ...]) -> None:
        problem = ""
        for workload, names, in_project, in_network, addresses in identities:
            why = self._context.excess() or self._workloads.why_refused(workload)
            # A description from before the container joined has no namespace and no labels.
            if workload.namespace and not why:
                self._workloads.write(workload)
            excess = self._names.set_names(
                workload.container, names, addresses, in_project=in_project, in_network=in_network
            )
            problem = excess or why or problem
        self._registered[ident] = identities
        if not identities:
            del self._registered[ident]
        if not problem:
            self._refused.pop(ident, None)
            return
        name = identities[0].workload.name
        text = f"cannot register the names or labels of container {name}, will retry"
        if ident not in self._refused:
            self._context.log(LogLevel.WARNING, f"{text}: {problem}")
        # The reason may quote a label, which a problem must not.
        advice = "the agent's log names the limit that was reached"
        self._refused[ident] = alarm(Problem.CONTAINER_UNREGISTERED, text, advice, subject=name)
        self._context.timer(TIMER, RETRY_MS)


def _addresses(cidrs: tuple[str, ...]) -> tuple[Address, ...]:
    return tuple(cidr_of(text).address for text in cidrs)
