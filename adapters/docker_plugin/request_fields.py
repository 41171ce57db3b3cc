"""Reads the members of Docker's requests to the plugin. Values that the protocol does not allow are refused."""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Mapping
from typing import Any

from adapters.shared.http_client import RequestError

Body = Mapping[str, Any]
"""A JSON object. Its members may have any type."""
ID = re.compile("[0-9A-Za-z]{1,64}")
"""The id of a network or endpoint. Docker uses 64 digits, or 25 letters and digits in a swarm."""
SHOWN = 80
"""Characters of an invalid value that an error message repeats."""


class PluginError(RequestError):
    """A request failed. Docker shows the text, which says why, to its user."""

    def __init__(self, message: str, status: int = 400) -> None:
        """`status` is the HTTP status of the answer."""
        super().__init__(status, message)


def identity(body: Body, name: str) -> str:
    """Return the id of a network or endpoint. Raises: PluginError."""
    found = body.get(name)
    if not isinstance(found, str) or not ID.fullmatch(found):
        raise PluginError(f"{name} is not a valid ID: {found!r:.{SHOWN}}")
    return found


def text(body: Body, name: str) -> str:
    """Return a member that is a text; empty if it is missing. Raises: PluginError."""
    found = body.get(name)
    if found is None:
        return ""
    if not isinstance(found, str):
        raise PluginError(f"{name} is not a string: {found!r:.{SHOWN}}")
    return found


def mapping(body: Body, name: str) -> Body:
    """Return a member that is an object; empty if it is missing. Raises: PluginError."""
    found = body.get(name)
    if found is None:
        return {}
    if not isinstance(found, dict):
        raise PluginError(f"{name} is not an object: {found!r:.{SHOWN}}")
    return found


def network(value: str, name: str) -> ipaddress.IPv4Network:
    """Read an IPv4 subnet; host bits are ignored. Raises: PluginError."""
    try:
        return ipaddress.IPv4Network(value, strict=False)
    except ValueError as error:
        raise PluginError(f"{name} is not an IPv4 subnet: {value:.{SHOWN}} ({str(error)[-SHOWN:]})") from error


def address(value: str, name: str) -> ipaddress.IPv4Address:
    """Read an IPv4 address. Raises: PluginError."""
    try:
        return ipaddress.IPv4Address(value)
    except ValueError as error:
        raise PluginError(f"{name} is not an IPv4 address: {value:.{SHOWN}} ({str(error)[-SHOWN:]})") from error
