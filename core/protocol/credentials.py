"""The keys that a host proves in its handshakes, by which a locked network admits it (`core.membership.lock`).

The state machine never sees a private key. It identifies every key by its fingerprint, 32 hex digits, and the I/O layer
verifies the signatures (`adapters/agent/mesh/identity.py`).
"""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Credentials:
    """The fingerprints of the keys with which a host signs its handshakes. Each is empty if there is no such key."""

    host_key: str = ""
    invitation: str = ""
    """The key that is derived from the secret of its invitation. This is also the ID of the invitation."""
