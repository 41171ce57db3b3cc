"""Defines two state machines that track which transports (VXLAN, UDP or TCP) to a neighbouring host work.

`PathState` is whether one transport is up. `ProberState` is whether the process that sends this host's liveness probes
is running and reporting on that neighbour. `core.mesh.transports.transport_selection` uses both to choose a transport.
An input that is not in a transition table leaves the state unchanged.
"""

from enum import Enum, auto


class PathState(Enum):
    """Whether a transport carries frames to a neighbour."""

    UNKNOWN = auto()
    """Not probed yet."""
    ASSUMED = auto()
    """It was in use, and is presumed to work until the prober reports on it."""
    UP = auto()
    DOWN = auto()


class PathInput(Enum):
    """What can happen to a transport."""

    WAS_IN_USE = auto()
    """It carried the frames of the previous session, or of a previous incarnation of this host."""
    PROBING_DISABLED = auto()
    PROBES_ANSWERED = auto()
    PROBES_LOST = auto()
    PROBER_UNAVAILABLE = auto()
    """The prober at either end is not running, so probes prove nothing."""
    LOSS_EXPLAINED = auto()
    """Shortly after probes were lost, the neighbour has reported that its prober is not running."""
    ASSUMPTION_EXPIRED = auto()


PATH_TRANSITIONS = {
    (PathState.UNKNOWN, PathInput.WAS_IN_USE): PathState.ASSUMED,
    (PathState.UNKNOWN, PathInput.PROBING_DISABLED): PathState.UP,
    (PathState.UNKNOWN, PathInput.PROBES_ANSWERED): PathState.UP,
    (PathState.UNKNOWN, PathInput.PROBES_LOST): PathState.DOWN,
    (PathState.ASSUMED, PathInput.PROBES_ANSWERED): PathState.UP,
    (PathState.ASSUMED, PathInput.PROBES_LOST): PathState.DOWN,
    (PathState.ASSUMED, PathInput.ASSUMPTION_EXPIRED): PathState.UNKNOWN,
    (PathState.UP, PathInput.PROBES_LOST): PathState.DOWN,
    (PathState.UP, PathInput.PROBER_UNAVAILABLE): PathState.ASSUMED,
    (PathState.DOWN, PathInput.PROBES_ANSWERED): PathState.UP,
    (PathState.DOWN, PathInput.LOSS_EXPLAINED): PathState.ASSUMED,
}


class ProberState(Enum):
    """Whether this host's prober reports on a neighbour. The prober runs in the sleeve's process."""

    STARTING = auto()
    """It has not reported yet. The sleeve of the previous agent may still forward frames."""
    RUNNING = auto()
    DEAD = auto()
    """It has exited during this session, so the sleeve forwards nothing."""
    RESTARTED = auto()
    """It reports again, but the sleeve has lost frames during this session."""

    @property
    def is_reporting(self) -> bool:
        return self in (ProberState.RUNNING, ProberState.RESTARTED)

    @property
    def has_died(self) -> bool:
        return self in (ProberState.DEAD, ProberState.RESTARTED)


class ProberInput(Enum):
    """What can happen to the prober."""

    REPORTED = auto()
    TUNNEL_MISSING = auto()
    """The prober does not have the neighbour's current session, and has to be given it again."""
    EXITED = auto()


PROBER_TRANSITIONS = {
    (ProberState.STARTING, ProberInput.REPORTED): ProberState.RUNNING,
    (ProberState.STARTING, ProberInput.EXITED): ProberState.DEAD,
    (ProberState.RUNNING, ProberInput.TUNNEL_MISSING): ProberState.STARTING,
    (ProberState.RUNNING, ProberInput.EXITED): ProberState.DEAD,
    (ProberState.DEAD, ProberInput.REPORTED): ProberState.RESTARTED,
    (ProberState.RESTARTED, ProberInput.TUNNEL_MISSING): ProberState.DEAD,
    (ProberState.RESTARTED, ProberInput.EXITED): ProberState.DEAD,
}
