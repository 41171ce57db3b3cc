"""The files of the network lock in the data directory, and the derivation of keys and fingerprints.

    host-key          the seed of this host's Ed25519 key
    invitation        the secret of the invitation with which it joined, and the fingerprint of the issuer's key
    access-list.json  its copy of the access list, once the network has been locked

They are readable only by root, and are deleted by `weave reset`. They are not part of `saved_config.SavedConfig`,
because commands write that back as a whole, which must never undo what the agent has learned in the meantime.
"""

import json
from hashlib import blake2b
from pathlib import Path

lazy from nacl.signing import SigningKey

from adapters.shared.atomic_file import atomic_update
from adapters.shared.join_token import FINGERPRINT_SIZE, Invitation
from core.membership.lock.saved_state import SavedAccessList, locks_in

HOST_KEY, INVITATION, ACCESS_LIST = FILES = ("host-key", "invitation", "access-list.json")
SEED_SIZE = 32


def fingerprint(public_key: bytes) -> str:
    """Return the fingerprint of a public key, in hex."""
    return blake2b(public_key, digest_size=FINGERPRINT_SIZE, person=b"weave public key").hexdigest()


def invitation_key(secret: bytes) -> SigningKey:
    """Return the key with which the holder of an invitation signs. Its fingerprint is the invitation's ID."""
    return SigningKey(blake2b(secret, digest_size=SEED_SIZE, person=b"weave invitation").digest())


def save_invitation(data: Path, invitation: Invitation | None) -> None:
    """Save the invitation with which the next agent joins, or delete it. Raises: OSError."""
    file = data / INVITATION
    if invitation is None:
        if file.exists():
            file.unlink()
    elif not file.exists() or file.read_bytes() != invitation.pack():
        data.mkdir(parents=True, exist_ok=True, mode=0o700)
        atomic_update({file: invitation.pack()})


def load_invitation(data: Path) -> Invitation | None:
    """Return the saved invitation, if any. Raises: OSError, ValueError."""
    try:
        return Invitation.unpack((data / INVITATION).read_bytes())
    except FileNotFoundError:
        return None


def save_access_list(data: Path, saved: SavedAccessList) -> None:
    """Raises: OSError."""
    admissions = [body.hex() for body in saved.admissions]
    values = {"entries": saved.entries, "admissions": admissions, "joined_with": saved.joined_with}
    atomic_update({data / ACCESS_LIST: f"{json.dumps(values, indent=2)}\n".encode()})


def load_access_list(data: Path) -> SavedAccessList:
    """Return the saved access list, or an empty one. Unknown fields are ignored. Raises: OSError, ValueError."""
    try:
        values = json.loads((data / ACCESS_LIST).read_bytes())
        admissions = tuple(map(bytes.fromhex, values["admissions"]))
        return SavedAccessList(tuple(map(str, values["entries"])), admissions, str(values["joined_with"]))
    except FileNotFoundError:
        return SavedAccessList()
    except (KeyError, TypeError) as error:
        raise ValueError("it is not an access list") from error


def is_locked(data: Path) -> bool:
    """Return whether the saved access list has a lock, for the messages of commands. False if it cannot be read."""
    try:
        return bool(locks_in(load_access_list(data).entries))
    except OSError, ValueError:
        return False
