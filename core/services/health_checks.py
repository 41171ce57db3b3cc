"""Defines the data types for health checks of load-balancer backends (endpoints) and their results.

`adapters/agent/health_checks` runs the checks.
"""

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


@dataclass(frozen=True, slots=True, order=True)
class ReturnPath:
    """The route of a container's replies through one exporting host; see `core.services.return_paths`."""

    netns: str
    """The path of the container's network namespace; empty while Docker has not reported it."""
    attachment: str
    """Distinguishes the container from an earlier one with the same namespace path and address."""
    cidr: str
    """The container's IPv4 address."""
    peer: str
    """The exporting host. Its peer name is the MAC address of its frames."""
    gateway: str
    """That host's address in the container's subnet."""
    udp_port: int = 0
    """The endpoint's port; 0 for TCP."""


@dataclass(frozen=True, slots=True)
class ReturnPathResult:
    """The result of checking a return path."""

    path: ReturnPath
    why: str
    """Why it does not work, or empty if it does."""
