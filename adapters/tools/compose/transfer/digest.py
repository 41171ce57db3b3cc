"""Computes the digest of a directory from its tar archive, with bounded memory.

It covers names, types, owners, modes, links, extended attributes and contents. It leaves out what differs between
faithful copies: the encoding of the archive, timestamps, the labels of security modules, and placeholders.
"""

import hashlib
import tarfile
from collections.abc import Iterator
from typing import IO

from adapters.shared.docker.storage import PLACEHOLDERS

READ_SIZE = 1 << 16
"""`tarfile` copies its buffer for each header, so a larger one slows small files down."""
ATTRIBUTE = "SCHILY.xattr."
PORTABLE = ("user.", "trusted.", "security.", "system.posix_acl_")
"""The prefixes of attributes that belong to a file, unlike `btrfs.compression`."""
HOST_SPECIFIC = (
    *("security.selinux", "security.SMACK64", "security.apparmor", "security.ima", "security.evm"),
    "trusted.SGI_ACL_",
)
"""Those among them that each host's kernel sets by its own policy, and the copy that XFS keeps of an ACL."""


def archive_digest(stream: IO[bytes]) -> str:
    """Read an archive of one directory, sorted by name and without sparse entries, to its end. Raises: TarError."""
    # The service is down meanwhile. SHA-256 takes twice as long on a CPU without instructions for it.
    digest = hashlib.blake2b()
    with tarfile.open(fileobj=stream, mode="r|", bufsize=READ_SIZE, encoding="utf-8") as archive:
        while entry := archive.next():
            # It would otherwise keep the header of every file.
            archive.members.clear()  # type: ignore[attr-defined]
            if entry.name.partition("/")[2] in PLACEHOLDERS:
                continue
            digest.update(_metadata(entry))
            for chunk in _contents(archive, entry):
                digest.update(chunk)
    # `tarfile` takes a header that it cannot parse for the end of the archive.
    while padding := stream.read(READ_SIZE):
        if any(padding):
            raise tarfile.ReadError("invalid header")
    return digest.hexdigest()


def _contents(archive: tarfile.TarFile, entry: tarfile.TarInfo) -> Iterator[bytes]:
    """Read the data after a header. `extractfile` would copy it several times, and `next` notices a short read."""
    for offset in range(0, entry.size if entry.isreg() else 0, READ_SIZE):
        yield archive.fileobj.read(min(READ_SIZE, entry.size - offset))


def _metadata(entry: tarfile.TarInfo) -> bytes:
    attributes = sorted((key, value) for key, value in entry.pax_headers.items() if _is_portable_attribute(key))
    access, device = (entry.mode, entry.uid, entry.gid), (entry.devmajor, entry.devminor)
    return ascii((entry.name, entry.type, entry.size, entry.linkname, access, device, attributes)).encode()


def _is_portable_attribute(key: str) -> bool:
    name = key.partition(ATTRIBUTE)[2]
    return name.startswith(PORTABLE) and not name.startswith(HOST_SPECIFIC)
