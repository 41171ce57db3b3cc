"""A model of the firewall and IPsec rules that decide which VXLAN packets a simulated host sends and accepts.

On a host that uses encryption, the firewall drops VXLAN by default. Plaintext is allowed with trusted hosts. With a
host for which an IPsec policy exists, only ESP is allowed, and nothing is sent until there is a security association.
Nothing is really encrypted: a packet is accepted if the receiver has an association with the same SPI, cipher and key
derivation inputs. `tests/kernel/firewall/test_overlay_firewall.py` and `tests/kernel/ipsec` test these rules on
real kernels.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from core.kernel.objects import EspAssociation, EspCipher, EspPolicy, KernelObject, OverlayFirewall, PlaintextPeer
from core.ordered_set import OrderedSet

CLEAR = "clear"
"""The form of an unencrypted packet."""
Form = str | EspAssociation
"""`CLEAR`, or the security association that encrypted a packet."""


@dataclass(frozen=True, slots=True)
class VxlanRules:
    """The rules that apply to VXLAN on one host."""

    has_guard: bool
    """Whether the overlay firewall is installed, which drops by default."""
    trusted: Mapping[str, None]
    """Addresses with which plaintext VXLAN is allowed."""
    seals: Mapping[str, int]
    """The outbound SPI of each address that has an IPsec policy; 0 for none."""
    keys: Mapping[tuple[bool, str, int], EspAssociation]
    """Security associations by direction (True for inbound), address and SPI."""

    def out(self, address: str) -> Form | None:
        """Return the form in which a packet is sent to an address, or None if it is dropped."""
        if address in self.seals:
            return self.keys.get((False, address, self.seals[address]))
        return CLEAR if not self.has_guard or address in self.trusted else None

    def lets_in(self, address: str, form: Form) -> bool:
        """Return whether a packet from an address is accepted."""
        if isinstance(form, EspAssociation):
            key = self.keys.get((True, address, form.spi))
            is_admitted = address in self.seals or not self.has_guard
            return is_admitted and key is not None and _secret(key) == _secret(form)
        return address not in self.seals and (not self.has_guard or address in self.trusted)


def _secret(key: EspAssociation) -> tuple[str, int, bool, EspCipher]:
    """Return the inputs from which an association's key is derived, and its cipher."""
    return key.session, key.epoch, key.from_dialler, key.cipher


def vxlan_rules_of(objects: Iterable[KernelObject]) -> VxlanRules:
    """Extract the VXLAN rules from a kernel's objects."""
    has_guard = False
    trusted: OrderedSet[str] = OrderedSet()
    seals: dict[str, int] = {}
    keys: dict[tuple[bool, str, int], EspAssociation] = {}
    for item in objects:
        match item:
            case OverlayFirewall():
                has_guard = True
            case PlaintextPeer(address):
                trusted.add(address)
            case EspPolicy(address, _, spi):
                seals[address] = spi
            case EspAssociation(address, is_inbound, spi):
                keys[is_inbound, address, spi] = item
    return VxlanRules(has_guard, trusted, seals, keys)
