"""Explains why a step did not apply. `sim.run` calls `why_skipped` right after the attempt, which has changed nothing.

The rules cover the preconditions that many steps share. For any other, the reason is what that kind of step requires.
"""

from collections.abc import Iterator

from sim import actions as do
from sim.action import Action, ActionCategory
from sim.mistakes import CREATORS, containers_in
from sim.simulation import USERS_MAX, Simulation
from sim.world.host import Host, is_managed

TOO_LATE = "faults end before its time"
IMPOSSIBLE = "it would change nothing, or one of its values is invalid"
NEED_NO_AGENT = (
    *(do.Start, do.Relaunch, do.Join, do.Retire, do.DeleteNode, do.ReplaceHost, do.ReplaceMachine, do.ExitContainer),
    *(do.KubectlApply, do.KubectlDelete, do.SetContainerState, do.StopPluginContainer, do.SignalPluginContainer),
    *(do.RenamePluginContainer, do.RemoveContainer, do.PruneContainers),
)
"""The requests that also apply while their host's agent is down."""
AGENT_FAULTS = (do.Kill, do.Pause, do.Suspend, do.RestartDnsServer, do.UseTunnel)
"""The faults that do not."""
NEED_A_CONTAINER = (do.Detach, do.Move, do.AddName, do.ExitContainer, do.LabelContainer, do.LabelPod, do.ReclaimAddress)
REQUIREMENTS: dict[tuple[type[Action], ...], str] = {
    (do.Start,): "an agent that is down and a writable disk; after a loss of state, all other hosts must be up",
    (do.RemovePeers,): "other hosts that are powered off, or 'false-death' in 'allow'",
    (do.Wipe, do.ResetHost): "other hosts that hold this one's state and that it can dial, or 'amnesia' in 'allow'",
    (do.RollBack,): "a backup, and either peers that hold the later state or no addresses given away since",
    (do.Reinstall,): "'two-rings' in 'allow', and hosts that are all running and agree",
    (do.Relaunch,): "'two-rings' in 'allow' for other options, and an agent that may start",
    (
        do.ReplaceHost,
    ): "hosts that are all running and agree, without Kubernetes or host keys, and no earlier replacement",
    (do.Retire,): "another host that must converge, and for a reset an agent that is in sync",
    (do.Clone, do.Revoke, do.DeleteHostKey): "a host outside 'core'",
    (do.Lock,): "the keys of all hosts that must converge, none of which may have been removed",
    (do.Join,): "'host_keys', and an invitation that was issued",
    (do.Move,): "an address that the container does not have yet, and whose holder can be detached",
    (do.Hide,): "an exposed host without a pending request",
    (do.ClaimAddress, do.ReserveAddress): "an address inside the allocation range",
    (do.StartPluginContainer,): "a new name, and a host with an IPv4 range",
    (do.StopPluginContainer, do.SignalPluginContainer, do.RenamePluginContainer): "a running container",
    (do.DeleteNode,): "'cluster', and a node that is powered off",
    (do.KubectlApply, do.KubectlDelete, do.StopApiServer, do.SlowApiServer, do.ServeStaleResponses): "'cluster'",
    (do.RestartNat, do.ExpireNatMappings): "a host behind a NAT",
    (do.Reset, do.MakeHalfOpen): "a connection between the two hosts",
    (do.IgnoreFsync,): "'lying-fsync' in 'allow'",
}


def why_skipped(simulation: Simulation, action: Action) -> str:
    """Return why an action has just been skipped."""
    reasons = () if action.place is None else _reasons_on(simulation, simulation.world.hosts[action.place], action)
    needs = (f"it requires {text}" for kinds, text in REQUIREMENTS.items() if isinstance(action, kinds))
    return next(iter((*reasons, *needs)), IMPOSSIBLE)


def _reasons_on(simulation: Simulation, host: Host, action: Action) -> Iterator[str]:
    is_request = action.tone is ActionCategory.USE and not isinstance(action, NEED_NO_AGENT)
    if host.replica is None and (is_request or isinstance(action, AGENT_FAULTS)):
        yield f"the agent of {host.name} is down"
    is_manual = isinstance(action, do.Move) or (isinstance(action, do.Attach) and action.is_manual)
    address = getattr(action, "address", "")
    if is_manual and is_managed(host, address.partition("/")[0]):
        yield f"{address} is inside the allocation range; use an address outside it, or attach in 'net:CIDR'"
    users = simulation.expected.users[host.index]
    for _, name in containers_in(action):
        if isinstance(action, CREATORS) and name in users:
            yield f"{name} exists already"
        elif isinstance(action, CREATORS) and len(users) >= USERS_MAX:
            yield f"a simulated host has room for {USERS_MAX} containers"
        elif isinstance(action, NEED_A_CONTAINER) and name not in users:
            yield f"{host.name} has no container {name}"
        elif isinstance(action, NEED_A_CONTAINER) and simulation.expected.is_busy(host.index, name):
            yield f"an earlier request for {name} has no response yet"
        elif isinstance(action, NEED_A_CONTAINER) and not users[name].addresses:
            yield f"{name} has no address"
