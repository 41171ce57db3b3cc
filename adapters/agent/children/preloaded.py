"""Starts a child process early, and sends it its options later.

The agent does this with the sleeve process (the userspace transport) during a migration from Weave Net. The process
then imports its Python modules before traffic is interrupted, which shortens the interruption.
"""

import contextlib
import socket
from collections.abc import Collection

from adapters.agent.children.handover import ChildProcess


class PreloadedProcess(ChildProcess):
    """A process that, if started without options, reads them from the first packet of its control socket."""

    _waiting: socket.socket | None = None

    def preload(self) -> None:
        """Start the process now. If that fails, `spawn` tries again and reports the error."""
        if self._waiting is None:
            with contextlib.suppress(OSError):
                self._waiting = super().spawn(kind=socket.SOCK_SEQPACKET)

    def spawn(self, *options: str, kind: int = socket.SOCK_STREAM, inherited: Collection[int] = ()) -> socket.socket:
        """Pass the options to the waiting process, or start a new one. Raises: OSError."""
        waiting, self._waiting = self._waiting, None
        if waiting is not None:
            try:
                waiting.send("\0".join(options).encode())
                return waiting
            except OSError:
                waiting.close()
                self.reap()
        return super().spawn(*options, kind=kind, inherited=inherited)
