"""Builds the section `policies` of the web UI's snapshot.

An item has `name kind selects ingress egress uncovered problem author at_ms`. A container is `peer\\tcontainer`.
`selects` is a list of containers, and `ingress` and `egress` are lists with the fields of `Access`. In place of each of
these three, a text may say why there is no list.
"""

from collections.abc import Iterable

from core.policy.equivalence_classes import WorkloadId
from core.views.policy_access import Access, Omission, PolicyAccess
from core.views.topology_map.snapshot import Item, Value


def access_fields(access: PolicyAccess) -> Item:
    """Return `selects`, `ingress` and `egress`."""
    selects = access.selects.value if isinstance(access.selects, Omission) else _ids(access.selects)
    return {"selects": selects, "ingress": _entries(access.ingress), "egress": _entries(access.egress)}


def _entries(entries: tuple[Access, ...] | Omission) -> Value:
    if isinstance(entries, Omission):
        return entries.value
    return tuple(
        {
            "ports": entry.ports,
            "containers": _ids(entry.containers),
            "has_all_neighbours": entry.has_all_neighbours,
            "addresses": entry.addresses,
            "only_for": _ids(entry.only_for),
        }
        for entry in entries
    )


def _ids(containers: Iterable[WorkloadId]) -> tuple[str, ...]:
    return tuple(map("\t".join, containers))
