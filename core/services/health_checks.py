"""Defines the data types for health checks of load-balancer backends (endpoints) and their results.

`adapters/agent/health_checks` runs the checks.
"""

from __future__ import annotations

from dataclasses import dataclass

TCP, NONE = "tcp", "none"
"""Methods: `tcp` tests whether an endpoint accepts connections; `none` takes every endpoint as healthy. Any other
method is the name of a program."""


@dataclass(frozen=True, slots=True, order=True)
class Check:
    """One endpoint to check."""

    host: str
    """An address, or a name that the agent resolves."""
    port: int
    how: str
    """`tcp`, `none`, or the name of a program."""


@dataclass(frozen=True, slots=True)
class CheckResult:
    """The result of a check."""

    check: Check
    addresses: tuple[str, ...]
    """The healthy addresses of the host, in ascending order."""
    why: str
    """Why no address is healthy, or empty if one is."""
