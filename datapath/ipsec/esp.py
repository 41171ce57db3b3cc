"""ESP: encrypts VXLAN between this host and its neighbours, by IPsec policies and security associations of the kernel.

The driver calls `ensure_association` with the keys of one direction, and `ensure_esp_policy` to demand ESP from then
on. `ensure_esp_policy` installs the policies of a neighbour and adds its exception to the overlay firewall. `observe_…`
reads both kinds of objects back, and `remove_…` deletes them.

Nothing ever leaves unencrypted, because of the order: the policies exist before the overlay firewall gets the
exception, and they are removed after it. While there is no association, no packet leaves at all.

Our policies and associations are recognised by their `reqid`, which contains the UDP port, and by a selector for this
port and exactly one neighbour.

The kernel does not tell from which secret a key was made. Therefore this class remembers the associations that it has
installed itself. Those of an earlier agent are reported with session "" and epoch -1, which nobody desires, so that the
reconciler replaces them. No key is ever installed twice: the association would start again from sequence number 0, and
would accept old packets again.
"""

from __future__ import annotations

import errno
from collections.abc import Callable, Iterator
from dataclasses import replace
from typing import TypeVar

from core.kernel.objects import EspAssociation, EspPolicy
from core.protocol import key_derivation
from datapath.devices import interfaces
from datapath.devices.host_devices import ObjectConflict
from datapath.firewall import overlay_firewall
from datapath.ipsec import xfrm
from datapath.ipsec.xfrm import IN, OUT, SALT_SIZE, Policy, SecurityAssociation, Selector

SALT = b"weave esp salt"
"""Label for deriving the salt: the 4 bytes that are part of each nonce, beside the kernel's counter."""
NO_SESSION, NO_EPOCH = "", -1

Item = TypeVar("Item", SecurityAssociation, Policy)
SecretLookup = Callable[[str], bytes | None]
"""The link secret of a session, 32 bytes; None when it is not known."""


class Esp:
    """ESP for one overlay port, in the network namespace of the thread that uses it."""

    def __init__(
        self, port: int, secret_of: SecretLookup, local_address_of: Callable[[str], str] = lambda _: ""
    ) -> None:
        """`local_address_of` returns this host's IP address in a session; empty when it is not known."""
        self._port = port
        self._reqid = overlay_firewall.reqid_of(port)
        self._secret_of = secret_of
        self._local_address_of = local_address_of
        self._installed: dict[tuple[str, ...], EspAssociation] = {}
        self._used_keys: dict[tuple[str, int, bool], bool] = {}

    def observe_associations(self) -> Iterator[EspAssociation]:
        """Yield our associations. Raises: OSError."""
        for association in self._associations():
            found = self._association(association)
            known = self._installed.get(found.key, found)
            # An inbound association for an address that this host no longer has receives nothing, so it is reported
            # like one of an earlier agent, and gets replaced. Without a route, nobody knows whether the address has
            # changed.
            is_lost = known.is_inbound and self._own_address(known) not in (association.destination, None)
            yield replace(found if is_lost else known, size_bytes=association.size_bytes)

    def observe_esp_policies(self, exceptions: tuple[str, ...]) -> Iterator[EspPolicy]:
        """Yield a `EspPolicy` for each neighbour that has a policy or an exception, complete or not.

        `exceptions` are the addresses in the set `sealed` of the overlay firewall. Raises: OSError.
        """
        policies: dict[str, dict[int, Policy]] = {address: {} for address in exceptions}
        for policy in self._policies():
            policies.setdefault(_neighbour(policy.selector), {})[policy.direction] = policy
        for address, found in sorted(policies.items()):
            out = found.get(OUT)
            is_whole = address in exceptions and IN in found and out is not None and found[IN].spi == 0
            yield EspPolicy(address, self._port, 0 if out is None else out.spi, is_whole)

    def ensure_association(self, item: EspAssociation) -> None:
        """Install an association with its key.

        Raises: ObjectConflict, OSError (EAGAIN: the secret is not known yet, EKEYREVOKED: the key was used before).
        """
        if item.port != self._port:
            raise ObjectConflict(
                f"security association for UDP port {item.port}, but the overlay uses port {self._port}"
            )
        key = self._key(item)
        selector = _selector(item.address, item.port, IN if item.is_inbound else OUT)
        # Outgoing packets may have any of the host's addresses, as the route demands. Incoming packets are matched by
        # their destination, so that must be the address that the neighbour knows.
        source = item.address if item.is_inbound else None
        destination = self._own_address(item) if item.is_inbound else item.address
        if destination is None:
            raise OSError(errno.ENETUNREACH, f"no route to {item.address}")
        try:
            xfrm.add_association(SecurityAssociation(selector, source, destination, item.spi, self._reqid), key)
        except FileExistsError as error:
            raise ObjectConflict(
                f"SPI {item.spi:#x} for {destination} is in use by another security association"
            ) from error
        self._used_keys[(item.session, item.epoch, item.from_dialler)] = True
        self._installed[item.key] = item

    def remove_association(self, item: EspAssociation) -> bool:
        """Remove an association with its key; say whether it was there. Raises: OSError."""
        self._installed.pop(item.key, None)
        removed = [
            xfrm.remove_association(association)
            for association in self._associations()
            if self._association(association).key == item.key
        ]
        return any(removed)

    def ensure_esp_policy(self, item: EspPolicy) -> None:
        """Demand ESP in both directions, then let it pass the overlay firewall. A new SPI replaces the old atomically.

        Raises: ObjectConflict, OSError.
        """
        if item.port != self._port:
            raise ObjectConflict(f"IPsec policy for UDP port {item.port}, but the overlay uses port {self._port}")
        there = {policy.direction: policy for policy in self._policies() if _neighbour(policy.selector) == item.address}
        for direction, spi in ((IN, 0), (OUT, item.spi)):
            wanted = Policy(_selector(item.address, item.port, direction), direction, self._reqid, spi)
            if direction not in there:
                try:
                    xfrm.add_policy(wanted)
                except FileExistsError as error:
                    raise ObjectConflict(
                        f"another program's IPsec policy covers UDP port {item.port} of {item.address}"
                    ) from error
            elif there[direction] != wanted:
                xfrm.replace_policy(wanted)
        overlay_firewall.allow(overlay_firewall.SEALED, item.address)

    def remove_esp_policy(self, item: EspPolicy) -> bool:
        """Remove a neighbour's exception from the overlay firewall, then its policies; say whether any of it was there.

        Raises: OSError.
        """
        removed = [overlay_firewall.disallow(overlay_firewall.SEALED, item.address)]
        for policy in self._policies():
            if _neighbour(policy.selector) == item.address:
                removed.append(xfrm.remove_policy(policy))
        return any(removed)

    def remove_all(self) -> None:
        """Remove all our policies and associations. Raises: OSError."""
        for policy in self._policies():
            xfrm.remove_policy(policy)
        for association in self._associations():
            xfrm.remove_association(association)
        self._installed.clear()

    def _own_address(self, item: EspAssociation) -> str | None:
        """Return the address to which a neighbour sends: the one of the session, or else the one that this host would
        send from; None without a route."""
        return self._local_address_of(item.session) or _local_address_towards(item.address)

    def _key(self, item: EspAssociation) -> bytes:
        secret = self._secret_of(item.session)
        if secret is None:
            raise BlockingIOError(errno.EAGAIN, f"the secret of session {item.session} is not known")
        # Keys of ended sessions need not be remembered: their secrets are gone, so nobody can derive these keys again.
        self._used_keys = {used: True for used in self._used_keys if self._secret_of(used[0]) is not None}
        if (item.session, item.epoch, item.from_dialler) in self._used_keys:
            raise OSError(errno.EKEYREVOKED, f"key {item.epoch} of session {item.session} has already been used")
        direction = key_derivation.FROM_DIALLER if item.from_dialler else key_derivation.FROM_ACCEPTOR
        salt = key_derivation.derive(secret, SALT, direction, item.epoch)[:SALT_SIZE]
        return key_derivation.derive(secret, key_derivation.ESP, direction, item.epoch) + salt

    def _associations(self) -> tuple[SecurityAssociation, ...]:
        found = _dump(xfrm.associations)
        return tuple(
            association
            for association in found
            if association.reqid == self._reqid and self._covers(association.selector)
        )

    def _policies(self) -> tuple[Policy, ...]:
        found = _dump(xfrm.policies)
        return tuple(
            policy
            for policy in found
            if policy.reqid == self._reqid
            and policy.selector == _selector(_neighbour(policy.selector), self._port, policy.direction)
        )

    def _covers(self, selector: Selector) -> bool:
        return selector.port == self._port and (selector.source is None) != (selector.destination is None)

    def _association(self, association: SecurityAssociation) -> EspAssociation:
        """Return an association of ours of which only the kernel's part is known: no session, no epoch."""
        is_inbound = association.selector.source is not None
        address = _neighbour(association.selector)
        return EspAssociation(
            address, is_inbound, association.spi, self._port, NO_SESSION, NO_EPOCH, from_dialler=False
        )


def _dump(read: Callable[[], tuple[Item, ...]]) -> tuple[Item, ...]:
    """Return the result of a dump; nothing on a kernel without IPsec, because then nothing can be there."""
    try:
        return read()
    except OSError as error:
        if error.errno == errno.EPROTONOSUPPORT:
            return ()
        raise


def _selector(address: str, port: int, direction: int) -> Selector:
    # The selector does not name our own address, because the route may change it, and nothing else checks it either.
    return Selector(address, None, port) if direction == IN else Selector(None, address, port)


def _neighbour(selector: Selector) -> str:
    return selector.source or selector.destination or ""


def _local_address_towards(address: str) -> str | None:
    """Return the local address from which the kernel sends to an address; None without a route."""
    try:
        return interfaces.route_to(address)[1] or None
    except OSError:
        return None
