"""Publishes the Docker proxy's listening addresses in a file, so that `weave env` works for unprivileged users.

Such users cannot query the agent's control socket. Only root can write to the file's directory, so the file can be
trusted, unlike a response from a local TCP port.
"""

from collections.abc import Iterable
from pathlib import Path

from adapters.shared.atomic_file import atomic_write

FILE = "proxy.addresses"


def publish(runtime: Path, addresses: Iterable[str]) -> None:
    """Write the file, and let every user open it by name; without addresses, remove it. Raises: OSError."""
    text = "".join(f"{address}\n" for address in addresses)
    if not text:
        (runtime / FILE).unlink(missing_ok=True)
        return
    atomic_write(runtime / FILE, text.encode(), 0o644)
    runtime.chmod(runtime.stat().st_mode | 0o011)


def published(runtime: Path) -> list[str]:
    """Return the addresses; none if the file cannot be read. A proxy that was killed leaves its addresses behind."""
    try:
        return (runtime / FILE).read_text().splitlines()
    except OSError, UnicodeError:
        return []
