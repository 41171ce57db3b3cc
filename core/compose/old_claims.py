"""Reads the identities of paths in a claim that 0.18.0 has stored. It has recorded those in place of disks."""

from core.compose.claims import DataClaim


def old_inodes(claim: DataClaim) -> dict[str, int]:
    """Return the inode numbers that 0.18.0 has recorded, by path. Nothing else shows that its missing data is back.

    A number proves nothing if another directory at that path has had it too, as on ext4, which reuses them.
    """
    inodes = {path: inode for path, inode in zip(claim.used, claim.inodes, strict=False) if inode}
    for path, original, earlier in zip(claim.used, claim.directories, claim.earlier, strict=False):
        others = (directory for directory in earlier.split(",") if directory != original)
        if path in claim.lost and any(it.startswith(f"{inodes.get(path, 0):x}-") for it in others):
            inodes.pop(path, None)
    return inodes
