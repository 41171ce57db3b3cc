"""Which VXLAN packets a kernel lets out and in where frames must be encrypted, by the rules of netfilter and IPsec.

The guard drops all VXLAN except in the clear with trusted hosts, and inside ESP with hosts that have a seal (an IPsec
policy). A seal demands ESP both ways; without an association nothing leaves. The other end can read a packet if the
keys match: the same SPI, session and epoch. `tests/kernel/test_guard.py` and `tests/vm` ask real kernels.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from core.kernel.objects import EspAssociation, EspPolicy, KernelObject, OverlayFirewall, PlaintextPeer

CLEAR = "clear"
"""How a packet travels that nothing encrypts."""
Form = str | EspAssociation
"""`CLEAR`, or by which association it was encrypted."""


@dataclass(frozen=True, slots=True)
class VxlanRules:
    """What decides about VXLAN on one host."""

    has_guard: bool
    """Nothing passes without an exception."""
    trusted: Mapping[str, None]
    """Addresses with which VXLAN may pass in the clear."""
    seals: Mapping[str, int]
    """By address, the SPI to send by; 0 for none."""
    keys: Mapping[tuple[bool, str, int], EspAssociation]
    """Associations by direction (inbound?), address and SPI."""

    def out(self, address: str) -> Form | None:
        """Return in which form a packet leaves for an address; None when it does not."""
        if address in self.seals:
            return self.keys.get((False, address, self.seals[address]))
        return CLEAR if not self.has_guard or address in self.trusted else None

    def lets_in(self, address: str, form: Form) -> bool:
        """Say whether a packet from an address is taken."""
        if isinstance(form, EspAssociation):
            key = self.keys.get((True, address, form.spi))
            is_admitted = address in self.seals or not self.has_guard
            return is_admitted and key is not None and _secret(key) == _secret(form)
        return address not in self.seals and (not self.has_guard or address in self.trusted)


def _secret(key: EspAssociation) -> tuple[str, int, bool]:
    """Return what an association's key is made from."""
    return key.session, key.epoch, key.from_dialler


def vxlan_rules_of(objects: Iterable[KernelObject]) -> VxlanRules:
    """Read what decides about VXLAN."""
    has_guard = False
    trusted: dict[str, None] = {}
    seals: dict[str, int] = {}
    keys: dict[tuple[bool, str, int], EspAssociation] = {}
    for item in objects:
        match item:
            case OverlayFirewall():
                has_guard = True
            case PlaintextPeer(address):
                trusted[address] = None
            case EspPolicy(address, _, spi):
                seals[address] = spi
            case EspAssociation(address, is_inbound, spi):
                keys[is_inbound, address, spi] = item
    return VxlanRules(has_guard, trusted, seals, keys)
