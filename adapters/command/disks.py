"""Implements `weave forget-disk`."""

import os

from adapters.command.arguments import Arguments
from adapters.command.common import request_or_fail


def forget_disk(args: list[str]) -> str:
    """Retire a disk or share, so that Compose services may start without it. Raises: UsageError, Failure."""
    (point,) = Arguments("forget-disk", args).expect("<path>")
    return request_or_fail("POST", "/projects/forget-disk", [("path", point and os.path.abspath(point))])
