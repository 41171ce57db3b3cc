"""The data type that describes a container's network interface in `weave status` and `weave report`."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class AttachmentStatus:
    """One interface of a container."""

    container: str
    ifname: str
    """Name inside the container."""
    mac: str
    addresses: tuple[str, ...]
    """CIDRs."""
    netns: str
    """Path of its network namespace."""
    host_ifname: str
    """The name of the host end of the veth pair."""
    is_up: bool
    """Whether the kernel has the complete desired state."""
    waits_for: str
    """Why it is not up; empty when it is."""
    rival: str = ""
    """The peer or container that holds one of its addresses instead, or empty if there is none."""
