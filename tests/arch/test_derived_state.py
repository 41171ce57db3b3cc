"""What follows from facts is a `Memo` or an `Index` (`core.facts.derived`). These files follow the facts by hand."""

import ast
from pathlib import Path

ROOT = Path(__file__).parents[2]
BY_HAND = frozenset({"revision", "version", "version_of_ours", "watch", "subscribe"})
"""The members of `FactIndex` that report changes."""

ALLOWED = {
    "core/replica.py": "It polls the components whenever any fact has changed.",
    # Tuned structures, whose cost must be that of the change, because a thousand hosts write at once.
    "core/ipam/ring/ring.py": "The ring replaces the claims of single writers.",
    "core/ipam/allocation/leases.py": "The sorted leases are updated in place.",
    "core/mesh/routing/topology.py": "The graphs read only the links of changed hosts, and at a limited rate.",
    "core/mesh/routing/short_ids.py": "Only a changed host can have taken this host's ID.",
    "core/mesh/transports/transport_selection.py": "Only a changed neighbour can have reported a silent link.",
    # A write is an event here, or the result depends on facts that have gone.
    "core/attach/gratuitous_arp.py": "Any write of a link, even of an equal one, means that frames may have been lost.",
    "core/dns/zone.py": "The arrival of a host's links starts its hold-down.",
    "core/mesh/connections/moved_links.py": "A link is compared with the one that it has replaced.",
    "core/mesh/forwarding/peer_addresses.py": "An address stays blocked after its link has gone.",
    "core/policy/registry.py": "A policy stays in force while its restored writer has not published it again.",
    # These skip a procedure with effects, which a memo must not have.
    "core/ipam/allocation/allocator.py": "It writes claims, asks for space and answers requests.",
    "core/membership/lock/admission.py": "It saves the access list and closes connections.",
    "core/services/services.py": "It publishes endpoints, starts checks and requests addresses.",
    "core/services/joined_networks.py": "Its check of an address releases the slots that this host has lost.",
    # A memo belongs to the live facts, which a worker thread must not read.
    "core/views/policy_access.py": "It keeps a result from one snapshot to the next.",
}


def follows_facts_by_hand(source: str) -> bool:
    """Return whether a module uses one of `BY_HAND` on something that is called `facts`."""
    attributes = (node for node in ast.walk(ast.parse(source)) if isinstance(node, ast.Attribute))
    return any(node.attr in BY_HAND and ast.unparse(node.value).endswith("facts") for node in attributes)


def test_only_the_listed_files_follow_the_facts_by_hand():
    paths = (path for path in (ROOT / "core").rglob("*.py") if follows_facts_by_hand(path.read_text()))
    assert {path.relative_to(ROOT).as_posix() for path in paths} == {*ALLOWED, "core/facts/derived.py"}


def test_calls_and_references_are_recognised_but_not_the_fields_of_records():
    assert follows_facts_by_hand("context.facts.watch(LinkRecord)")
    assert follows_facts_by_hand("map(self._facts.version_of_ours, kinds)")
    assert not follows_facts_by_hand("record.revision + config.version")
