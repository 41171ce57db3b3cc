"""Reduces the name of a container's image to a digest, so that hosts can compare replicas without sharing the name."""

import re
from hashlib import blake2b

UNNAMED = "-"
"""In place of a digest, for an image that was given by its ID."""
IMAGE_ID = re.compile("(sha256:)?[0-9a-f]{12,64}")
DOCKER_HUB = re.compile(r"\A((index\.)?docker\.io/)?(library/)?")


def image_digest(image: str) -> str:
    """Return the same text for all tags and spellings of an image's name."""
    if IMAGE_ID.fullmatch(image):
        return UNNAMED
    directory, slash, name = DOCKER_HUB.sub("", image.partition("@")[0]).rpartition("/")
    # Compose 1 names the images that it builds PROJECT_SERVICE, and later versions PROJECT-SERVICE.
    repository = f"{directory}{slash}{name.partition(':')[0]}".replace("_", "-")
    return blake2b(repository.encode(), digest_size=6).hexdigest()


def tag_digest(image: str) -> str:
    """Return the same text for all images with the same tag or pinned digest; empty if the name shows neither."""
    if not image or IMAGE_ID.fullmatch(image):
        return ""
    name, _, pinned = image.partition("@")
    tag = pinned or name.rpartition("/")[2].partition(":")[2] or "latest"
    return blake2b(tag.encode(), digest_size=4).hexdigest()
