"""An in-memory store for the secrets that handshakes with other agents produce.

`transport.py` adds the secret of each new connection, and gets a name for it, the session name. Events, replicated
state, logs and recordings contain only that name, never the secret. When `datapath/driver.py` sets up encryption for
container traffic to a peer, it looks up the secret by name and derives the keys from it.
"""

import threading
import time
from collections.abc import Callable

from core.protocol.key_derivation import session_of

GRACE_S = 60.0
"""How long a secret is kept after its last connection: as long as neighbours keep the link to an agent that
restarts."""
UNUSED_MAX = 1024
"""Secrets without a connection that are kept. If there are more, the oldest are removed early, to limit the memory."""


class Keyring:
    """The secrets of all sessions, by name.

    Each session also records the local IP address of its connection, which is the address that the peer sends to.

    A secret is kept while a connection uses it and for `GRACE_S` afterwards, because frames may still be in flight, and
    tunnels outlive the connection until their replacement is ready. All methods are thread-safe.
    """

    def __init__(self, now: Callable[[], float] = time.monotonic) -> None:
        """`now` returns seconds of a monotonic clock."""
        self._now = now
        self._lock = threading.Lock()
        self._secrets: dict[str, bytes] = {}
        self._local_addresses: dict[str, str] = {}
        self._connections: dict[str, int] = {}
        self._unused_since: dict[str, float] = {}

    def __repr__(self) -> str:
        return f"<Keyring of {len(self._secrets)} sessions>"

    def add(self, secret: bytes, local_address: str = "") -> str:
        """Add the secret of a connection; return the name of the session. Each `add` needs one `discard`."""
        session = session_of(secret)
        with self._lock:
            self._secrets[session], self._local_addresses[session] = secret, local_address
            self._connections[session] = self._connections.get(session, 0) + 1
            self._unused_since.pop(session, None)
        return session

    def discard(self, session: str) -> None:
        """Note that a connection of a session has ended. After the last one, the secret is kept for `GRACE_S`."""
        with self._lock:
            self._connections[session] -= 1
            if not self._connections[session]:
                del self._connections[session]
                self._unused_since[session] = self._now()
        self.prune()

    def secret_of(self, session: str) -> bytes | None:
        """Return the secret of a session, 32 bytes; None if there is no such session, or no longer."""
        self.prune()
        with self._lock:
            return self._secrets.get(session)

    def local_address_of(self, session: str) -> str:
        """Return this host's IP address in a session; empty if it is not known."""
        with self._lock:
            return self._local_addresses.get(session, "")

    def prune(self) -> None:
        """Remove secrets whose last connection ended more than `GRACE_S` ago."""
        with self._lock:
            # The oldest come first, so the search ends at the first one that is kept.
            for session, since in tuple(self._unused_since.items()):
                if len(self._unused_since) <= UNUSED_MAX and self._now() - since < GRACE_S:
                    break
                del self._unused_since[session], self._secrets[session], self._local_addresses[session]
