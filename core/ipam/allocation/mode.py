"""Defines the allocator's mode, and what each mode permits.

The mode is not stored. `mode_of` derives it from the host's present condition, and the allocator looks up in
`PERMISSIONS` whether it may serve a request. A host is suspended while it is cut off or shutting down.
"""

from enum import Enum, auto
from typing import NamedTuple


class Mode(Enum):
    """How far a host takes part in address allocation."""

    WAITING = auto()
    """There is no ring yet, or the host has not recovered its state and claimed its containers' addresses."""
    ACTIVE = auto()
    CUT_OFF = auto()
    """The lease of this ephemeral host has expired or not begun, so the other hosts may remove it."""
    SHUTTING_DOWN = auto()
    """This ephemeral host has handed its free addresses back. Only a restart ends this mode."""
    RESETTING = auto()
    """`weave reset` is handing the host's ranges over, or has done so. A handover that fails ends this mode."""
    RESETTING_SUSPENDED = auto()
    """The same, on a host that is suspended."""
    RESETTING_WITHOUT_RING = auto()
    """The same, on a host that would otherwise be `WAITING`."""


class Permissions(NamedTuple):
    """What the allocator may do."""

    accept_requests: bool
    """Queue a request for addresses."""
    use_ring: bool
    """Serve requests for addresses that a container holds already, answer other hosts, and start a reset or
    `weave rmpeer`."""
    assign: bool
    """Assign new addresses to containers, and grant ranges to other hosts."""
    hand_back: bool
    """Hand the free addresses back at shutdown."""
    reorganise: bool
    """Change ranges unprompted: remove ephemeral hosts, purge departed hosts, or switch to another ring."""


# fmt: off
PERMISSIONS = {
    #                                        accept use_ring assign hand_back reorganise
    Mode.WAITING:                Permissions(True,  False,   False, False,    False),
    Mode.ACTIVE:                 Permissions(True,  True,    True,  True,     True),
    Mode.CUT_OFF:                Permissions(True,  True,    False, True,     True),
    Mode.SHUTTING_DOWN:          Permissions(True,  True,    False, True,     False),
    Mode.RESETTING:              Permissions(False, True,    True,  False,    False),
    Mode.RESETTING_SUSPENDED:    Permissions(False, True,    False, False,    False),
    Mode.RESETTING_WITHOUT_RING: Permissions(False, False,   False, False,    False),
}
# fmt: on


def mode_of(*, is_ready: bool, is_resetting: bool, is_shutting_down: bool, is_cut_off: bool) -> Mode:
    """Return the mode. `is_ready` is whether there is a ring, and the host has recovered enough to act on it."""
    if not is_ready:
        return Mode.RESETTING_WITHOUT_RING if is_resetting else Mode.WAITING
    if is_resetting:
        return Mode.RESETTING_SUSPENDED if is_shutting_down or is_cut_off else Mode.RESETTING
    if is_shutting_down:
        return Mode.SHUTTING_DOWN
    return Mode.CUT_OFF if is_cut_off else Mode.ACTIVE
