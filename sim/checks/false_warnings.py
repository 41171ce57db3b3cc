"""Checks the simulator's invariant I51: no host reports a kind of problem that the simulator cannot cause.

For example, no step changes an MTU, so the warning `container-mtu` is always false. The lists below follow from what
steps and settings can do in any scenario, not from what runs happen to report. A kind that is not listed counts as
false, so add one only together with the step or setting that causes it.

`sim.run` calls this module once, after the hosts have converged and stayed so.
"""

from core.health.problems import Problem
from core.replica import Replica
from sim.expected.state import Violation
from sim.simulation import Simulation

CONNECTIONS = (
    # Walls, firewalls, NATs, faults of links, and hosts that are off. Simulated probes give no cause for a failure.
    Problem.UNKNOWN,
    Problem.HOST_UNREACHABLE,
    Problem.CONNECTION_REFUSED,
    Problem.CONNECT_TIMEOUT,
    Problem.CONNECTION_CLOSED,
    Problem.CONNECTION_STALLED,
    Problem.HANDSHAKE_TIMEOUT,
    Problem.NOT_PROBED,
    Problem.PEER_UNREACHABLE,
    # `Corrupt`.
    Problem.PROTOCOL_VIOLATION,
    Problem.VERSION_MISMATCH,
    Problem.INVALID_FACTS,
    # The host settings `fastdp`, `esp` and `also_at`.
    Problem.TRANSPORT_DISABLED,
    Problem.ESP_UNSUPPORTED,
    Problem.UNEXPECTED_PEER,
    # `ConnectAsStranger`, and the setting `trusts_underlay`.
    Problem.PASSWORD_REQUIRED,
    Problem.PUBLIC_PLAINTEXT,
    # `SetPassword`.
    Problem.PASSWORD_MISSING,
    Problem.WRONG_PASSWORD,
    Problem.PASSWORD_CHANGING,
    Problem.PASSWORD_LOST,
    Problem.ENCRYPTION_CHANGING,
)
MEMBERSHIP = (
    # `Lock` and `Revoke`.
    Problem.NOT_ADMITTED,
    Problem.HOST_REVOKED,
    Problem.CHANGED_AFTER_REVOCATION,
    # `Clone`.
    Problem.NAME_IN_USE,
    Problem.NAME_CONFLICT,
    Problem.HOST_KEY_SHARED,
    Problem.MAC_CONFLICT,
    # `Retire`, `RemovePeers` and `ForgetTarget`.
    Problem.PEER_DEPARTED,
    Problem.PEER_REMOVAL,
    Problem.PEERS_SEPARATED,
    # The setting `cluster`, with `DeleteNode` or `Reinstall`.
    Problem.KUBERNETES_NODE,
    Problem.FORMER_CLUSTER,
)
MACHINES = (
    # `FillDisk`, `RollBack` and `FailKernelOperations`.
    Problem.JOURNAL_UNWRITABLE,
    Problem.PEER_JOURNAL_UNWRITABLE,
    Problem.RECORDS_LOST,
    Problem.KERNEL_OPERATION,
)
ADDRESSES = (
    # The settings `universe`, `ring` and `core`, and requests for more addresses than there are, or for one in use.
    Problem.IPAM_SPLIT,
    Problem.IPAM_NO_QUORUM,
    Problem.ADDRESS_SPACE,
    Problem.ADDRESS_PENDING,
    Problem.ADDRESS_CONFLICT,
    Problem.INTERFACE_DOWN,
    # `StartPluginContainer` with a network, in a partition or after `SetNetworkRange`.
    Problem.NETWORKS_OVERLAP,
    Problem.NETWORK_SPLIT,
)
APPLICATIONS = (
    # `SetContainerState`, and `Attach` with the label of a Compose project.
    Problem.CONTAINER_UNHEALTHY,
    Problem.DNS_NAME_SHARED,
    # `PlaceProject`, and containers that do not follow the placement.
    Problem.SERVICE_MISSING,
    Problem.SERVICE_STOPPED,
    Problem.SERVICE_MISPLACED,
    Problem.SERVICE_REFUSED,
    Problem.SERVICE_WITHOUT_DATA,
    Problem.PROJECT_DIFFERS,
    Problem.VOLUME_SPLIT,
    # `Export`, and the steps that apply policies.
    Problem.SERVICE,
    Problem.WRITE_CONFLICT,
    Problem.POLICY_INVALID,
    Problem.POLICY_BYPASS,
)
LIMITS = (
    # The setting `hosts_max`, and scenarios with very many hosts, containers or policies, or with very long names.
    Problem.NEARLY_FULL,
    Problem.NETWORK_FULL,
    Problem.CONNECTION_LIMIT,
    Problem.CONTAINER_LIMIT,
    Problem.CONTAINER_UNPUBLISHED,
    Problem.CONTAINER_UNREGISTERED,
    Problem.LABELS_NOT_SHARED,
    Problem.DECLARATION_UNUSABLE,
    Problem.POLICY_STRICTER,
)
POSSIBLE = frozenset((*CONNECTIONS, *MEMBERSHIP, *MACHINES, *ADDRESSES, *APPLICATIONS, *LIMITS))


def check(simulation: Simulation) -> None:
    """Check I51 on the hosts that must converge. Raises: Violation."""
    for index in simulation.scenario.members():
        host = simulation.world.hosts[index]
        assert isinstance(host.replica, Replica), "all members are up at the end"
        snapshot = host.replica.snapshot(host.clock.at(simulation.world.now_us))
        for problem in snapshot.problems:
            if problem.kind not in POSSIBLE:
                raise Violation(
                    f"I51: {host.name} reports the problem {problem.kind}, which no step or setting can cause: "
                    f"{problem.result}"
                )
