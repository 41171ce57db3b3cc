"""Defines the formats of container IDs (full, short, and for Docker network endpoints), and shortens IDs in text."""

from __future__ import annotations

import re

SHORT_ID_SIZE = 12
"""The length of a short ID, as Docker displays it. Container names that stand in for an ID are truncated likewise."""
DOCKER_ID = re.compile("[0-9a-f]{64}")
ENDPOINT = "endpoint-"
"""Prefix of the container identifier for an interface on a Docker network; the endpoint ID follows."""


def with_short_ids(text: str) -> str:
    """Replace every full container ID in a text with its short ID."""
    return DOCKER_ID.sub(lambda match: match[0][:SHORT_ID_SIZE], text)
