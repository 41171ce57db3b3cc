"""Packs a network policy's JSON document into a replicated record of limited size, and unpacks it.

A document that exceeds the limit is compressed, and stored together with a placeholder: a short policy that selects the
same containers and denies their traffic. If a document is too large even when compressed, only the placeholder is
stored, so that every host fails closed instead of ignoring the policy.
"""

import json
import zlib
from dataclasses import replace
from typing import Any

from core.facts.types import PolicyRecord
from crdt.fact import FACT_BODY_SIZE_MAX

SIZE_MAX = FACT_BODY_SIZE_MAX - 1024
"""Bytes of both documents together. The rest is for the other fields."""
PLACEHOLDER_SIZE_MAX = 2048
"""Bytes of the placeholder."""
DOCUMENT_MAX = 256 * 1024
"""Bytes of a decompressed document. Real policies compress to a sixth or less; the limit stops decompression bombs."""
LEFT_OUT = "weavenet/left-out"
"""The annotation that marks a placeholder."""
TOO_LARGE = "the policy is too large to replicate, so it allows nothing on this host; split it into several policies"
DENY_ALL: dict[str, list[dict[str, Any]]] = {
    "ingress": [{"action": "Deny", "from": [{"namespaces": {}}]}],
    "egress": [{"action": "Deny", "to": [{"namespaces": {}}, {"networks": ["0.0.0.0/0", "::/0"]}]}],
}
"""The ClusterNetworkPolicy rules that deny all traffic."""


def packed(record: PolicyRecord) -> PolicyRecord:
    """Return a record that fits into a fact. If it is too large even when compressed, only the placeholder remains."""
    text = record.document.encode("utf-8", "surrogatepass")
    if len(text) <= SIZE_MAX:
        return record
    short, compressed = _placeholder(record.document), zlib.compress(text, 9)
    fits = len(text) <= DOCUMENT_MAX and len(compressed) <= SIZE_MAX - PLACEHOLDER_SIZE_MAX
    return replace(record, document=short, compressed=compressed if fits else b"")


def unpacked(record: PolicyRecord) -> PolicyRecord:
    """Return a record with its full document. The data is untrusted, and the placeholder is kept if it is corrupt."""
    if not record.compressed:
        return record
    try:
        reader = zlib.decompressobj()
        text = reader.decompress(record.compressed, DOCUMENT_MAX)
        document = text.decode("utf-8", "surrogatepass") if reader.eof else record.document
    except zlib.error, ValueError:
        document = record.document
    return replace(record, document=document, compressed=b"")


def fits(document: str) -> bool:
    """Return whether the full document can be replicated to other hosts."""
    record = PolicyRecord(0, document, "", 0)
    return unpacked(packed(record)) == record


def is_placeholder(document: dict[str, Any]) -> bool:
    """Return whether a document is a placeholder. Any: documents are untyped JSON until they are parsed."""
    about = document.get("metadata")
    notes = about.get("annotations") if isinstance(about, dict) else None
    return isinstance(notes, dict) and LEFT_OUT in notes


def _placeholder(document: str) -> str:
    """Return a placeholder with the same name that selects the same containers and allows no traffic.

    If the selector itself is too long, the placeholder selects every container in its scope.
    """
    parsed = json.loads(document)
    annotations = {**parsed["metadata"].get("annotations", {}), LEFT_OUT: "rules"}
    spec, about = parsed.get("spec"), {**parsed["metadata"], "annotations": annotations}
    about.pop("labels", None)
    short = {**parsed, "metadata": about}
    if isinstance(spec, dict):
        is_for_cluster = "subject" in spec
        short["spec"] = _closed_cluster_spec(spec) if is_for_cluster else _closed_spec(spec)
        if len(json.dumps(short)) > PLACEHOLDER_SIZE_MAX:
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
    kept: dict[str, Any] = {name: spec[name] for name in ("tier", "priority", "subject") if name in spec}
    for direction, deny in DENY_ALL.items():
        if '"Deny"' in json.dumps(spec.get(direction)):
            kept[direction] = deny
    return kept
