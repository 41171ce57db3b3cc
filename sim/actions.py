"""Exports the steps that a simulation can take: injected faults (`CutPower`, `Split`) and user commands (`Attach`).

The steps are defined in `sim/faults/`, and their base classes in `sim.action`.
"""

from __future__ import annotations

from sim.action import Action, HostIndex, action_name
from sim.faults.addresses import ClaimAddress, ClaimAgain, GiveBack, Take
from sim.faults.ageing import RemoveDead, ReplaceMachine
from sim.faults.clusters import (
    AnswerYesterday,
    DeleteNode,
    KubectlApply,
    KubectlDelete,
    LabelPod,
    SlowApiServer,
    StartApiServer,
    StopApiServer,
)
from sim.faults.containers import AddName, Attach, Detach, EndContainer, Move, RemoveName
from sim.faults.disks import (
    BackUp,
    EmptyDisk,
    FillDisk,
    LieAboutSync,
    MountReadOnly,
    MountWritable,
    RollBack,
    SlowDisk,
    Wipe,
)
from sim.faults.ephemeral import ShutDown, Suspend
from sim.faults.firewalls import Block, ForgetIdle, RestartNat, Unblock
from sim.faults.kernels import (
    ClearAway,
    EndSleeve,
    Expel,
    Intrude,
    KernelTrouble,
    LeaveBehind,
    LoseObject,
    MuteKernel,
    Squat,
    UnmuteKernel,
    Unplug,
)
from sim.faults.links import BlackHole, Clog, Corrupt, Cut, Delay, Disturb, Heal, Lose, Reset, Sever, Split, Throttle
from sim.faults.machines import Clone, CutPower, Doom, DriftClock, Kill, Pause, RestartNames, Start, StepClock, Upgrade
from sim.faults.operators import ConnectTo, Expose, ForgetTarget, Hide, Relaunch, ResetHost
from sim.faults.passwords import SetPassword
from sim.faults.policies import ApplyPolicy, LabelContainer, RemovePolicy
from sim.faults.readiness import RemoveContainer, SetContainerState
from sim.faults.reinstalls import Reinstall
from sim.faults.removals import RemovePeers
from sim.faults.services import BindService, Export, RemoveService, Sicken

# fmt: off
__all__ = [
    "ACTIONS",
    "Action",
    "AddName",
    "AnswerYesterday",
    "ApplyPolicy",
    "Attach",
    "BackUp",
    "BindService",
    "BlackHole",
    "Block",
    "ClaimAddress",
    "ClaimAgain",
    "ClearAway",
    "Clog",
    "Clone",
    "ConnectTo",
    "Corrupt",
    "Cut",
    "CutPower",
    "Delay",
    "DeleteNode",
    "Detach",
    "Disturb",
    "Doom",
    "DriftClock",
    "EmptyDisk",
    "EndContainer",
    "EndSleeve",
    "Expel",
    "Export",
    "Expose",
    "FillDisk",
    "ForgetIdle",
    "ForgetTarget",
    "GiveBack",
    "Heal",
    "Hide",
    "HostIndex",
    "Intrude",
    "KernelTrouble",
    "Kill",
    "KubectlApply",
    "KubectlDelete",
    "LabelContainer",
    "LabelPod",
    "LeaveBehind",
    "LieAboutSync",
    "Lose",
    "LoseObject",
    "MountReadOnly",
    "MountWritable",
    "Move",
    "MuteKernel",
    "Pause",
    "Reinstall",
    "Relaunch",
    "RemoveContainer",
    "RemoveDead",
    "RemoveName",
    "RemovePeers",
    "RemovePolicy",
    "RemoveService",
    "ReplaceMachine",
    "Reset",
    "ResetHost",
    "RestartNames",
    "RestartNat",
    "RollBack",
    "SetContainerState",
    "SetPassword",
    "Sever",
    "ShutDown",
    "Sicken",
    "SlowApiServer",
    "SlowDisk",
    "Split",
    "Squat",
    "Start",
    "StartApiServer",
    "StepClock",
    "StopApiServer",
    "Suspend",
    "Take",
    "Throttle",
    "Unblock",
    "UnmuteKernel",
    "Unplug",
    "Upgrade",
    "Wipe",
]
# fmt: on

ACTIONS: dict[str, type[Action]] = {
    action_name(kind): kind
    for kind in map(globals().get, __all__)
    if isinstance(kind, type) and issubclass(kind, Action) and kind is not Action
}
"""The action classes, by their names in scenario files."""
