"""Writes the name and digest of the published image into a release's manifest, and updates the checksums.

The release workflow runs `pin_image.py DIRECTORY NAME:TAG@sha256:DIGEST` after it has pushed the image.
"""

import hashlib
import re
import sys
from pathlib import Path

MANIFEST = "weavenet.yaml"
PINNED = re.compile(r"[a-z0-9][\w.:/-]*@sha256:[0-9a-f]{64}")
PLACEHOLDER = re.compile(r"(?:^ *#.*\n)*^( *image: )weavenet\.invalid/\S+$", re.MULTILINE)
"""The image line of the repository's manifest, with the comment above it."""


def pin(directory: Path, image: str) -> None:
    """Replace the placeholder. Raises: ValueError, OSError."""
    if not PINNED.fullmatch(image):
        raise ValueError(f"{image!r} is not an image name with a digest")
    manifest, sums = directory / MANIFEST, directory / "SHA256SUMS"
    text, count = PLACEHOLDER.subn(rf"\g<1>{image}", manifest.read_text())
    if count != 1:
        raise ValueError(f"{manifest} names the placeholder image {count} times, not once")
    line = f"{hashlib.sha256(text.encode()).hexdigest()}  {MANIFEST}"
    lines = [line if old.endswith(f"  {MANIFEST}") else old for old in sums.read_text().splitlines()]
    manifest.write_text(text)
    sums.write_text("".join(f"{line}\n" for line in lines))


if __name__ == "__main__":
    try:
        release, name = sys.argv[1:]
        pin(Path(release), name)
    except (ValueError, OSError) as error:
        sys.exit(f"pin_image.py DIRECTORY IMAGE: {error}")
