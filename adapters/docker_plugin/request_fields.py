"""Validates and extracts the fields of Docker's plugin requests."""

import ipaddress
import re
from collections.abc import Mapping
from typing import Any

from adapters.shared.http_client import RequestError

Body = Mapping[str, Any]
"""A JSON object. Its members may have any type."""
ID = re.compile("[0-9A-Za-z]{1,64}")
"""A network or endpoint ID. Docker uses 64 hex digits, or 25 letters and digits in a swarm."""
SHOWN = 80
"""How many characters of an invalid value an error message quotes."""


class PluginError(RequestError):
    """A request failed. Docker shows the message to the user."""

    def __init__(self, message: str, status: int = 400) -> None:
        """`status` is the HTTP status of the response."""
        super().__init__(status, message)


def identity(body: Body, name: str) -> str:
    """Return the ID of a network or endpoint. Raises: PluginError."""
    value = body.get(name)
    if not isinstance(value, str) or not ID.fullmatch(value):
        raise PluginError(f"{name} is not a valid ID: {value!r:.{SHOWN}}")
    return value


def text(body: Body, name: str) -> str:
    """Return a string field; empty if it is missing. Raises: PluginError."""
    value = body.get(name)
    if value is None:
        return ""
    if not isinstance(value, str):
        raise PluginError(f"{name} is not a string: {value!r:.{SHOWN}}")
    return value


def mapping(body: Body, name: str) -> Body:
    """Return an object field; empty if it is missing. Raises: PluginError."""
    value = body.get(name)
    if value is None:
        return {}
    if not isinstance(value, dict):
        raise PluginError(f"{name} is not an object: {value!r:.{SHOWN}}")
    return value


def network(value: str, name: str) -> ipaddress.IPv4Network:
    """Parse an IPv4 subnet, ignoring host bits. Raises: PluginError."""
    try:
        return ipaddress.IPv4Network(value, strict=False)
    except ValueError as error:
        raise PluginError(f"{name} is not an IPv4 subnet: {value:.{SHOWN}} ({str(error)[-SHOWN:]})") from error


def address(value: str, name: str) -> ipaddress.IPv4Address:
    """Parse an IPv4 address. Raises: PluginError."""
    try:
        return ipaddress.IPv4Address(value)
    except ValueError as error:
        raise PluginError(f"{name} is not an IPv4 address: {value:.{SHOWN}} ({str(error)[-SHOWN:]})") from error
