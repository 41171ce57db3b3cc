"""Defines the format of container IDs, and shortens IDs in text."""

import re

from core.defaults import SHORT_ID_SIZE

DOCKER_ID = re.compile("[0-9a-f]{64}")


def with_short_ids(text: str) -> str:
    """Replace every full container ID in a text with its short ID."""
    return DOCKER_ID.sub(lambda match: match[0][:SHORT_ID_SIZE], text)
