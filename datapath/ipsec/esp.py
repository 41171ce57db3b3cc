"""Installs the IPsec policies and security associations (SAs) with which the kernel encrypts VXLAN between hosts.

Each peer has one ESP policy per direction, and SAs that hold the keys. There is no IKE daemon: both hosts derive the
keys from the secret of the handshake between their agents. `datapath.driver` calls the methods of `Esp` to install,
read and delete these objects.

No VXLAN packet is sent in plaintext during setup or removal. An nftables table (`datapath.firewall.overlay_firewall`)
drops VXLAN traffic with a peer, and this module adds an exception for the peer only while the peer's policies are
installed. While a policy has no SA, the kernel drops the packets that match the policy.

The cipher is the one that needs the fewest instructions on the two CPUs, and the hosts choose it inside their
authenticated connection. The replay window has 4,096 packets.

weavenet uses ESP instead of WireGuard for three reasons:

- FIPS 140 approves AES-GCM, but not WireGuard's ChaCha20-Poly1305.
- CPUs accelerate AES, and some NICs can offload ESP, although weavenet does not configure that.
- ESP in transport mode adds at most 37 bytes to VXLAN. WireGuard adds 60 bytes, or 80 over IPv6.
"""

import errno
from collections.abc import Callable, Iterator
from dataclasses import replace

from core.kernel.objects import EspAssociation, EspPolicy
from core.protocol import key_derivation
from datapath.firewall import overlay_firewall
from datapath.kernel_errors import ObjectConflict
from datapath.netlink import interfaces, xfrm
from datapath.netlink.xfrm import IN, OUT, SALT_SIZE, Policy, SecurityAssociation, Selector

SALT = b"weave esp salt"
"""The key derivation label for the 4-byte salt, which forms the nonce together with the kernel's counter."""
NO_SESSION, NO_EPOCH = "", -1

SecretLookup = Callable[[str], bytes | None]
"""Returns the 32-byte link secret of a session, or None if it is unknown."""


class Esp:
    """Manages ESP for one VXLAN port, in the network namespace of the calling thread.

    Our policies and SAs are recognised by their `reqid`, which contains the VXLAN port, and by a selector for that port
    and exactly one neighbour.
    """

    def __init__(
        self, port: int, secret_of: SecretLookup, local_address_of: Callable[[str], str] = lambda _: ""
    ) -> None:
        """`local_address_of` returns the local IP address of a session, or an empty string if it is unknown."""
        self._port = port
        self._reqid = overlay_firewall.reqid_of(port)
        self._secret_of = secret_of
        self._local_address_of = local_address_of
        self._installed: dict[tuple[str, ...], EspAssociation] = {}
        self._used_keys: dict[tuple[str, int, bool], bool] = {}

    def observe_associations(self) -> Iterator[EspAssociation]:
        """Yield our SAs. Raises: OSError.

        The kernel stores neither the session nor the epoch of an SA, so this object remembers both for the SAs that it
        has installed. An SA of a previous agent is reported with `NO_SESSION` and `NO_EPOCH`. Those values never match
        the desired state, so the agent replaces that SA.
        """
        for association in self._associations():
            observed = self._association(association)
            known = self._installed.get(observed.key, observed)
            # An inbound SA for an address that this host no longer has receives nothing. Report it like the SA of a
            # previous agent, so that it is replaced. Without a route, we cannot tell whether the address has changed.
            is_stale = known.is_inbound and self._own_address(known) not in (association.destination, None)
            yield replace(observed if is_stale else known, size_bytes=association.size_bytes)

    def observe_esp_policies(self, exceptions: tuple[str, ...]) -> Iterator[EspPolicy]:
        """Yield a `EspPolicy` for each neighbour that has a policy or a firewall exception, even if it is incomplete.

        `exceptions` are the addresses in the overlay firewall's `sealed` set. Raises: OSError.
        """
        policies: dict[str, dict[int, Policy]] = {address: {} for address in exceptions}
        for policy in self._policies():
            policies.setdefault(_neighbour(policy.selector), {})[policy.direction] = policy
        for address, by_direction in sorted(policies.items()):
            out = by_direction.get(OUT)
            is_intact = address in exceptions and IN in by_direction and out is not None and by_direction[IN].spi == 0
            yield EspPolicy(address, self._port, 0 if out is None else out.spi, is_intact)

    def ensure_association(self, item: EspAssociation) -> None:
        """Derive the key of an SA and install it.

        Raises: ObjectConflict, OSError (EAGAIN: the secret is not known yet; EKEYREVOKED: the key was used before).
        """
        if item.port != self._port:
            raise ObjectConflict(
                f"security association for UDP port {item.port}, but the overlay uses port {self._port}"
            )
        key = self._key(item)
        selector = _selector(item.address, item.port, IN if item.is_inbound else OUT)
        # Outbound packets may have any local source address, depending on the route. Inbound SAs are looked up by
        # destination, which must therefore be the address that the neighbour sends to.
        source = item.address if item.is_inbound else None
        destination = self._own_address(item) if item.is_inbound else item.address
        if destination is None:
            raise OSError(errno.ENETUNREACH, f"no route to {item.address}")
        association = SecurityAssociation(selector, source, destination, item.spi, self._reqid)
        try:
            xfrm.add_association(association, item.cipher, key)
        except FileExistsError as error:
            raise ObjectConflict(
                f"SPI {item.spi:#x} for {destination} is in use by another security association"
            ) from error
        self._used_keys[(item.session, item.epoch, item.from_dialler)] = True
        self._installed[item.key] = item

    def remove_association(self, item: EspAssociation) -> bool:
        """Remove an SA; return whether it existed. Raises: OSError."""
        self._installed.pop(item.key, None)
        removed = [
            xfrm.remove_association(association)
            for association in self._associations()
            if self._association(association).key == item.key
        ]
        return any(removed)

    def ensure_esp_policy(self, item: EspPolicy) -> None:
        """Require ESP in both directions, then allow the neighbour in the overlay firewall.

        A new SPI replaces the old one atomically. Raises: ObjectConflict, OSError.
        """
        if item.port != self._port:
            raise ObjectConflict(f"IPsec policy for UDP port {item.port}, but the overlay uses port {self._port}")
        existing = {
            policy.direction: policy for policy in self._policies() if _neighbour(policy.selector) == item.address
        }
        for direction, spi in ((IN, 0), (OUT, item.spi)):
            desired = Policy(_selector(item.address, item.port, direction), direction, self._reqid, spi)
            if direction not in existing:
                try:
                    xfrm.add_policy(desired)
                except FileExistsError as error:
                    raise ObjectConflict(
                        f"another program's IPsec policy covers UDP port {item.port} of {item.address}"
                    ) from error
            elif existing[direction] != desired:
                xfrm.replace_policy(desired)
        overlay_firewall.allow(overlay_firewall.SEALED, item.address)

    def remove_esp_policy(self, item: EspPolicy) -> bool:
        """Remove a neighbour's firewall exception, then its policies; return whether any of them existed.

        Raises: OSError.
        """
        removed = [overlay_firewall.disallow(overlay_firewall.SEALED, item.address)]
        for policy in self._policies():
            if _neighbour(policy.selector) == item.address:
                removed.append(xfrm.remove_policy(policy))
        return any(removed)

    def remove_all(self) -> None:
        """Remove all our policies and SAs. Raises: OSError."""
        for policy in self._policies():
            xfrm.remove_policy(policy)
        for association in self._associations():
            xfrm.remove_association(association)
        self._installed.clear()

    def _own_address(self, item: EspAssociation) -> str | None:
        """Return the local address that a neighbour sends to: the session's, or else the source address of the route to
        the neighbour. Return None if there is no route."""
        return self._local_address_of(item.session) or _local_address_towards(item.address)

    def _key(self, item: EspAssociation) -> bytes:
        """Derive the key of an SA from the secret of its session and its epoch (a key generation).

        A key is never installed twice, because the new SA would restart at sequence number 0 and accept replayed
        packets.
        """
        secret = self._secret_of(item.session)
        if secret is None:
            raise BlockingIOError(errno.EAGAIN, f"the secret of session {item.session} is not known")
        # Forget the keys of closed sessions: their secrets are gone, so these keys cannot be derived again.
        self._used_keys = {used: True for used in self._used_keys if self._secret_of(used[0]) is not None}
        if (item.session, item.epoch, item.from_dialler) in self._used_keys:
            raise OSError(errno.EKEYREVOKED, f"key {item.epoch} of session {item.session} has already been used")
        direction = key_derivation.FROM_DIALLER if item.from_dialler else key_derivation.FROM_ACCEPTOR
        salt = key_derivation.derive(secret, SALT, direction, item.epoch)[:SALT_SIZE]
        return key_derivation.derive(secret, key_derivation.ESP, direction, item.epoch) + salt

    def _associations(self) -> tuple[SecurityAssociation, ...]:
        dumped = _dump(xfrm.associations)
        return tuple(
            association
            for association in dumped
            if association.reqid == self._reqid and self._covers(association.selector)
        )

    def _policies(self) -> tuple[Policy, ...]:
        dumped = _dump(xfrm.policies)
        return tuple(
            policy
            for policy in dumped
            if policy.reqid == self._reqid
            and policy.selector == _selector(_neighbour(policy.selector), self._port, policy.direction)
        )

    def _covers(self, selector: Selector) -> bool:
        return selector.port == self._port and (selector.source is None) != (selector.destination is None)

    def _association(self, association: SecurityAssociation) -> EspAssociation:
        """Convert a kernel SA to an `EspAssociation` without session and epoch, which the kernel does not store."""
        is_inbound = association.selector.source is not None
        address = _neighbour(association.selector)
        return EspAssociation(
            address, is_inbound, association.spi, self._port, NO_SESSION, NO_EPOCH, from_dialler=False
        )


def _dump[Item: (SecurityAssociation, Policy)](read: Callable[[], tuple[Item, ...]]) -> tuple[Item, ...]:
    """Return the result of an XFRM dump, or nothing if the kernel has no IPsec support."""
    try:
        return read()
    except OSError as error:
        if error.errno == errno.EPROTONOSUPPORT:
            return ()
        raise


def _selector(address: str, port: int, direction: int) -> Selector:
    # The selector omits the local address, which can change with the route and is not checked anywhere else.
    return Selector(address, None, port) if direction == IN else Selector(None, address, port)


def _neighbour(selector: Selector) -> str:
    return selector.source or selector.destination or ""


def _local_address_towards(address: str) -> str | None:
    """Return the source address of the route to `address`, or None if there is no route."""
    try:
        return interfaces.route_to(address)[1] or None
    except OSError:
        return None
