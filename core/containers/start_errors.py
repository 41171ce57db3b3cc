"""Reduces the error with which Docker has failed to start a container to a fixed category.

The error's text can contain paths, commands and credentials, and any local user of any host can read what is published.
So only the category is. Docker has no error codes; it chooses its own exit status from the text in the same way
(moby, daemon/errors.go). A category only selects the words of a message.
"""

from typing import NamedTuple

from core.wording.refused_starts import REFUSED

OTHER = "other"


class Category(NamedTuple):
    """One reason why a start fails."""

    reason: str
    phrases: tuple[str, ...]
    """The error contains one of them, in any case."""


CATEGORIES = {
    "wrong-data": Category("it would not have its data", (REFUSED,)),
    "port-in-use": Category(
        "a port that it publishes is already in use",
        (
            "port is already allocated",
            "bind: address already in use",
            "/tcp: address already in use",
            "/udp: address already in use",
        ),
    ),
    "host-address": Category(
        "it publishes a port on an address that its host does not have", ("cannot assign requested address",)
    ),
    "logging": Category("its logging driver has failed", ("failed to initialize logging driver",)),
    "device": Category(
        "a device that it needs is missing", ("error gathering device information", "could not select device driver")
    ),
    "mount": Category(
        "a volume or path cannot be mounted",
        ("error mounting", "error while mounting volume", "mount source path", "bind source path does not exist"),
    ),
    "command": Category("its command is missing or not executable", ('exec: "', "executable file not found")),
    "disk-full": Category("no space is left on its host", ("no space left on device",)),
    "network": Category(
        "it cannot be connected to a network",
        ("failed to create endpoint", "failed to set up container networking", "cannot join network"),
    ),
}
"""The first match counts. The keys and `OTHER` are part of the wire format."""


def category_of(error: str) -> str:
    """Return the category of Docker's error; empty if there is no error."""
    if not error:
        return ""
    text = error.lower()
    for name, category in CATEGORIES.items():
        if any(phrase in text for phrase in category.phrases):
            return name
    return OTHER


def start_failure_text(category: str) -> str:
    """Complete a sentence about a container. A later version may publish a category that this one does not know."""
    known = CATEGORIES.get(category)
    return "has failed to start" if known is None else f"has failed to start, because {known.reason}"
