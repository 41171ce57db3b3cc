"""Derives and stores this host's peer name: its identity in the network, in the format of a MAC address.

The host's container addresses are allocated under that name, so the name must be stable. It is derived once, from the
machine ID and the hardware UUID, or chosen at random if the machine has neither. It is then kept in the data directory
until `weave reset`, even if those identifiers change.

Source: Weave Net, which also stores the name (in its database).
"""

import hashlib
import os
import re
import secrets
from pathlib import Path

from adapters.shared.atomic_file import atomic_write
from adapters.shared.journal_query import query_journal
from adapters.shared.options.values import NAME_SIZE, SettingsError, peer_name
from core.types import PeerName

NAME_FILE = "peer-name"
MACHINE_FILE = "peer-machine"
"""Contains a hash of the identity of the machine for which the name was stored."""
NAME = re.compile("[0-9a-f]{2}(:[0-9a-f]{2}){5}")
TEXT_SIZE_MAX = 256
"""Bytes that are read at most from a file that should contain one line."""
PRODUCT_FILES = ("/sys/class/dmi/id/product_uuid", "/sys/hypervisor/uuid")
MACHINE_ID_FILES = ("etc/machine-id", "var/lib/dbus/machine-id")
NODE_ETC = "host/etc"
"""Where the node's `/etc` is mounted in the agent's pod."""


def stored_peer_name(data: Path) -> str:
    """Return the stored peer name of this host; empty if there is none.

    The journal (the agent's database) is read first, because its facts belong to the name that it has.
    """
    name = _name_in_journal(data) or _read(data / NAME_FILE)
    return name if NAME.fullmatch(name) else ""


def derived_peer_name(data: Path, host: Path = Path("/")) -> PeerName:
    """Derive a peer name from the identity of the machine, or choose a random one and store it in the directory `data`.

    `host` is the root directory of the machine's files. Raises: SettingsError.
    """
    identity = machine_identity(host)
    if identity:
        return _name_from_octets(hashlib.sha256(f"weavenet-{identity}".encode()).digest()[:NAME_SIZE])
    file = data / NAME_FILE
    stored = _read(file)
    if stored:
        return peer_name(stored)
    name = _name_from_octets(secrets.token_bytes(NAME_SIZE))
    try:
        data.mkdir(parents=True, exist_ok=True, mode=0o700)
        atomic_write(file, name.encode())
    except OSError as error:
        raise SettingsError(f"{file}: {error.strerror}; set this host's peer name with --name") from error
    return name


def keep_name(data: Path, name: str, *, is_given: bool = False, machine: str | None = None) -> tuple[str, ...]:
    """Store a peer name for later launches; return warnings for the log.

    A hash of the machine identity is stored with the name. If it no longer matches, either the disk was cloned or
    `/etc/machine-id` was regenerated. The two cases are indistinguishable, so the host keeps its name: the running
    containers of a renamed host would silently lose their addresses. If the disk was cloned, the original host detects
    the duplicate name on the network, and both hosts report it (`core/mesh/connections/duplicate_peers.py`).

    `is_given`: the user gave the name, so it belongs to this machine, whichever machine had it before. `machine`
    is the identity of the machine; by default it is looked up.
    """
    digest = hashlib.sha256((machine_identity() if machine is None else machine).encode()).hexdigest()
    stored_name, stored_digest = _read(data / NAME_FILE), _read(data / MACHINE_FILE)
    try:
        if is_given:
            # An agent in a container does not see the machine's identity. The next launch without `--name` stores it.
            (data / MACHINE_FILE).unlink(missing_ok=True)
        elif stored_name == name and stored_digest not in ("", digest):
            return (
                f"this host keeps its name {name}, although its hardware UUID or /etc/machine-id has changed. "
                "If its disk is a copy of another host's, run 'weave reset --force' here, which disconnects this "
                "host's containers and deletes its state, and launch again; if not, "
                f"confirm the name once with 'weave set --name {name}'",
            )
        elif stored_digest != digest:
            atomic_write(data / MACHINE_FILE, f"{digest}\n".encode())
        if stored_name != name:
            atomic_write(data / NAME_FILE, f"{name}\n".encode())
    except OSError as error:
        return (f"{data / NAME_FILE}: {error.strerror}; this host's peer name may change at the next launch",)
    return ()


def delete_peer_name(data: Path) -> None:
    """Delete the stored name, so that the next launch derives a new one. Raises: OSError."""
    for name in (NAME_FILE, MACHINE_FILE):
        (data / name).unlink(missing_ok=True)


def rename_warning(data: Path, name: str) -> str:
    """Return a warning if a launch changes the peer name of this host; empty if it does not."""
    previous = stored_peer_name(data)
    if previous in ("", name):
        return ""
    return (
        f"the peer name changes from {previous} to {name}, so this host's containers lose their addresses. If this "
        "machine is a clone, that is expected; otherwise 'weave status ipam' shows what the old name still owns"
    )


def machine_identity(host: Path = Path("/")) -> str:
    """Return a text that differs for every machine; empty if this machine has no such identity.

    `host` is the root directory of the machine's files.
    """
    machine = next(filter(None, (_read(host / name) for name in MACHINE_ID_FILES)), "")
    if not machine and os.path.isdir(host / NODE_ETC):
        # The nodes of k3d have no such file, and share their hardware.
        machine = _read(host / NODE_ETC / "machine-id") or os.uname().nodename
    return machine + next(filter(None, (_read(Path(name)) for name in PRODUCT_FILES)), "")


def _name_from_octets(octets: bytes) -> PeerName:
    first = octets[0] & 0xFC | 0x02  # unicast, locally administered
    return PeerName(":".join(f"{octet:02x}" for octet in (first, *octets[1:])))


def _name_in_journal(data: Path) -> str:
    """Return the peer name in the journal; empty if there is none."""
    # If the peer name is damaged, the journal has no stream of that peer.
    rows = query_journal(data, "SELECT peer FROM self WHERE peer IN (SELECT peer FROM streams)")
    return str(rows[0][0]) if rows else ""


def _read(path: Path) -> str:
    try:
        with path.open("rb") as file:
            return file.read(TEXT_SIZE_MAX).decode("utf-8", "replace").strip()
    except OSError:
        return ""
