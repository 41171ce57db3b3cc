"""Formats network policies as the table of `weave policy`, and as JSON for the report."""

import json
from collections.abc import Iterator
from typing import Any

from adapters.agent.http.sanitize import lines_of
from adapters.shared.container_ids import with_short_ids
from core.facts.definitions import title_of
from core.policy.selection import selection_notes
from core.policy.status import OnePolicy, PolicyStatus
from core.types import utc_text
from core.views.snapshot import Snapshot
from core.views.status import Status
from core.wording.lists import abridged
from core.wording.tables import aligned

HEAD = ("POLICY", "KIND", "LOCAL MATCHES", "ENFORCED ON", "SINCE (UTC)", "BY")

UNLABELLED_SHOWN = 5
NO_POLICY = PolicyStatus((), (), 0, 0, "")


def policies_text(status: Status) -> str:
    """Return a table row for each policy, followed by any problems; empty if there is nothing to show."""
    policy_status = status.policy or NO_POLICY
    rows = [HEAD, *(_row(policy, policy_status) for policy in policy_status.policies)]
    lines: list[str] = []
    for line, policy in zip(aligned(rows), (None, *policy_status.policies), strict=True):
        lines.append(line)
        if policy is not None and policy.problem:
            lines.append(f"  ! stricter than written: {policy.problem}")
        if policy is not None and policy.uncovered:
            lines.append(f"  ! does not cover all interfaces of {', '.join(policy.uncovered)}")
    if policy_status.unlabelled:
        shown = with_short_ids(abridged(policy_status.unlabelled, UNLABELLED_SHOWN))
        lines.append(f"! the labels of these containers are unknown, so they are treated as unlabelled: {shown}")
    if policy_status.problem:
        lines.append(
            f"! this host is stricter than the policies because the kernel rejected an update: {policy_status.problem}"
        )
    conflicts = list(_conflict_lines(status))
    return lines_of([*lines, *conflicts]) if policy_status.policies or policy_status.problem or conflicts else ""


def notes_text(snapshot: Snapshot) -> str:
    """Return the notes below the table: the hosts that it does not count, and what the policies do not select."""
    notes = list(selection_notes(snapshot.context, snapshot.policy.tables))
    if missing := (snapshot.status.policy or NO_POLICY).missing:
        notes.insert(0, f"these hosts do not count as enforcing the policies: {missing}")
    return lines_of(f"note: {note}" for note in notes)


def policies_json(status: Status) -> str:
    """Return the policies as JSON, in the report's format."""
    return json.dumps(list(policy_entries(status)), indent=4) + "\n"


def policy_entries(status: Status) -> Iterator[dict[str, Any]]:
    """Yield the report entry of each policy."""
    policy_status = status.policy or NO_POLICY
    for policy in policy_status.policies:
        yield {
            "Name": policy.name,
            "Kind": policy.kind,
            "Containers": policy.containers,
            "Hosts": policy_status.hosts,
            "Enforcing": policy_status.enforcing,
            "MissingHosts": policy_status.missing,
            "Problem": policy.problem,
            "AllInterfaces": True,
            "Uncovered": list(policy.uncovered),
            "Author": policy.author,
            "AtMS": policy.at_ms,
            "Document": json.loads(policy.document),
        }


def _conflict_lines(status: Status) -> Iterator[str]:
    """Yield the versions of each conflict, as documents that `weave policy apply` accepts."""
    for conflict in status.conflicts:
        if not conflict.is_policy:
            continue
        yield f"! {title_of(conflict.key)} was changed concurrently; apply the version that you want, or remove it"
        for version in (conflict.winner, *conflict.losers):
            state = "in force" if version is conflict.winner else "not in force"
            yield f"!   {version} is {state}" + (f": {version.source}" if version.source else "")


def _row(policy: OnePolicy, status: PolicyStatus) -> tuple[str, ...]:
    count = f"{policy.containers} container{'s' * (policy.containers != 1)}"
    hosts = f"{status.enforcing} of {status.hosts} hosts"
    return policy.name, policy.kind, count, hosts, utc_text(policy.at_ms), policy.author
