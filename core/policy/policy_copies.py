"""Fits the JSON of a policy into a fact, whatever its size, and reads it again.

`core/policy/registry.py` writes and reads all facts about policies by it. A long document is compressed. Beside it, and
in place of one that is too long even so, stands a short document that allows nothing: it is for hosts of version 0.2.0,
which do not know compressed ones, and it makes sure that no host takes the policy for one that does not exist.
"""

from __future__ import annotations

import json
import zlib
from dataclasses import replace
from typing import Any

from core.facts.types import PolicyRecord
from crdt.fact import FACT_BODY_SIZE_MAX

SIZE_MAX = FACT_BODY_SIZE_MAX - 1024
"""Bytes of both documents together. The rest is for the other fields."""
SHORT_MAX = 2048
"""Bytes of the short document."""
DOCUMENT_MAX = 256 * 1024
"""Bytes of a document. What people write is compressed to a sixth or less. The limit is for what a host may invent."""
LEFT_OUT = "weavenet/left-out"
"""Annotation of the short document."""
TOO_LARGE = "the policy is too large to replicate, so it allows nothing on this host; split it into several policies"
EVERYBODY: dict[str, list[dict[str, Any]]] = {
    "ingress": [{"action": "Deny", "from": [{"namespaces": {}}]}],
    "egress": [{"action": "Deny", "to": [{"namespaces": {}}, {"networks": ["0.0.0.0/0", "::/0"]}]}],
}
"""Rules of a ClusterNetworkPolicy that deny whatever one can deny."""


def packed(record: PolicyRecord) -> PolicyRecord:
    """Return a record as it fits into a fact. If it is too long even when compressed, it allows nothing."""
    text = record.document.encode("utf-8", "surrogatepass")
    if len(text) <= SIZE_MAX:
        return record
    short, compressed = _short(record.document), zlib.compress(text, 9)
    fits = len(text) <= DOCUMENT_MAX and len(compressed) <= SIZE_MAX - SHORT_MAX
    return replace(record, document=short, compressed=compressed if fits else b"")


def unpacked(record: PolicyRecord) -> PolicyRecord:
    """Return a record with its whole document. Any host may have written it, so the short one stays if it is broken."""
    if not record.compressed:
        return record
    try:
        reader = zlib.decompressobj()
        text = reader.decompress(record.compressed, DOCUMENT_MAX)
        document = text.decode("utf-8", "surrogatepass") if reader.eof else record.document
    except (zlib.error, ValueError):
        document = record.document
    return replace(record, document=document, compressed=b"")


def fits(document: str) -> bool:
    """Say whether other hosts get the whole document."""
    record = PolicyRecord(0, document, "", 0)
    return unpacked(packed(record)) == record


def is_placeholder(document: dict[str, Any]) -> bool:
    """Say whether a document stands for one that was too long. Any: what it holds is unknown until it is read."""
    about = document.get("metadata")
    notes = about.get("annotations") if isinstance(about, dict) else None
    return isinstance(notes, dict) and LEFT_OUT in notes


def _short(document: str) -> str:
    """Return a document with the same name, which selects the same containers and allows them nothing.

    If even their selector is long, it selects all that it can.
    """
    found = json.loads(document)
    spec, about = found.get("spec"), {**found["metadata"], "annotations": {LEFT_OUT: "rules"}}
    about.pop("labels", None)
    short = {**found, "metadata": about}
    if isinstance(spec, dict):
        is_for_cluster = "subject" in spec
        short["spec"] = _closed_cluster_spec(spec) if is_for_cluster else _closed_spec(spec)
        if len(json.dumps(short)) > SHORT_MAX:
            short["spec"] |= {"subject": {"namespaces": {}}} if is_for_cluster else {"podSelector": {}}
    elif spec is not None:
        short["spec"] = {}
    return json.dumps(short, sort_keys=True, separators=(",", ":"))


def _closed_spec(spec: dict[str, Any]) -> dict[str, Any]:
    types = spec.get("policyTypes") or ["Ingress", *(["Egress"] if spec.get("egress") else [])]
    return {"podSelector": spec.get("podSelector") or {}, "policyTypes": types}


def _closed_cluster_spec(spec: dict[str, Any]) -> dict[str, Any]:
    """Return a ClusterNetworkPolicy that denies everything in each direction in which it denies anything.

    Without the rules that accept or pass, other policies decide.
    """
    kept = {name: spec[name] for name in ("tier", "priority", "subject") if name in spec}
    for direction, deny in EVERYBODY.items():
        if '"Deny"' in json.dumps(spec.get(direction)):
            kept[direction] = deny
    return kept
