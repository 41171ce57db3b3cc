"""Reads the egress rules of a stored policy for the upgrade check, which may use only the standard library."""

import ipaddress
from contextlib import suppress
from typing import Any

MULTICAST = ("224.0.0.0/4", "ff00::/8")


def has_egress(spec: dict[str, Any]) -> bool:  # JSON
    """Return whether a policy restricts egress."""
    return "Egress" in spec["policyTypes"] if spec.get("policyTypes") else bool(spec.get("egress"))


def may_allow_outside(spec: dict[str, Any], overlay: list[str]) -> bool:  # JSON
    """Return whether the egress rules of one policy leave some external address."""
    rules = spec.get("egress") or ()
    peers = [peer for rule in rules for peer in rule.get("to") or ()]
    if "tier" in spec:
        return not any(cidr.endswith("/0") for peer in peers for cidr in peer.get("networks") or ())
    blocks = (peer["ipBlock"]["cidr"] for peer in peers if peer.get("ipBlock"))
    is_external = (not any(_is_within(block, inside) for inside in (*overlay, *MULTICAST)) for block in blocks)
    return any(not rule.get("to") for rule in rules) or any(is_external)


def _is_within(inner: str, outer: str) -> bool:
    with suppress(ValueError):
        block, whole = (ipaddress.ip_network(text, strict=False) for text in (inner, outer))
        return block.network_address in whole and block.broadcast_address in whole
    return False
