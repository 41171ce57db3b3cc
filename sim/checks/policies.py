"""Checks the simulator's invariant I17: no kernel forwards traffic that the network policies known to its host deny.

An interface must have its policies as soon as it comes up, unless they have just changed. After faults end, the
kernel's maps are evaluated as the eBPF programs would, and compared with a direct evaluation of the policies. I38
covers the time in between. On Docker's bridge, the same sets must apply, except on a Kubernetes node. The DNS
server must forward no queries for a container that may reach no external address.

`expected_policies` says which policies a host must know. The peers are those of the agent's compiler, because it may
attribute a contested address to either holder. I28 and I38 take them from the world.
"""

from collections.abc import Iterator
from itertools import islice, product

from core.facts.keys import attachment_key
from core.facts.types import AttachmentRecord
from core.kernel.objects import ContainerAddress, ContainerLinkUp, Op, OpResult, Refused, RetryLater, Verb
from core.kernel.policy_objects import NO_SET, PolicyPort, SetId
from core.policy.equivalence_classes import Workload
from core.policy.model import Action, Block, Tier
from core.policy.parse_network_policy import DEFAULT_NAMESPACE
from core.replica import Replica
from core.types import Address, address_of, address_text, cidr_of
from sim.checks.expected_policies import expected_policies, expected_workload
from sim.expected.state import Violation
from sim.simulation import Simulation
from sim.world.host import Host
from sim.world.packets import EndpointId

SETTLED_US = 10_000_000
"""Time after a policy change until all earlier decisions have reached the kernel."""
OTHERS_MAX = 12
"""Number of peer addresses that each container is tested against."""
TESTED_PORTS = ((6, 80), (6, 81), (17, 53), (1, 0))
"""The protocols and ports that are tested."""
OUTSIDE = (address_of("203.0.113.9"), Workload(None))
UNKNOWN = Workload(DEFAULT_NAMESPACE, (("app", "a"),))
"""A neighbour on a named network of which a host has not heard yet. It must not escape the policies that deny it."""


class PolicyChecks:
    """Checks the hosts that have network policies."""

    def __init__(self, simulation: Simulation) -> None:
        self._simulation = simulation
        self._world = simulation.world
        self._revisions: dict[int, tuple[int, int]] = {}

    def applied(self, host: Host) -> None:
        """Record when a host's policies change."""
        if isinstance(host.replica, Replica):
            revision = host.replica.policy.registry.revision
            if self._revisions.get(host.index, (-1, 0))[0] != revision:
                self._revisions[host.index] = revision, self._world.now_us

    def operated(self, host: Host, op: Op, result: OpResult) -> None:
        """Check that an interface has its policies when it comes up."""
        item = op.object
        if (
            isinstance(item, ContainerLinkUp)
            and op.verb is not Verb.REMOVE
            and not isinstance(result, RetryLater | Refused)
        ):
            self.check_protected(host, (item.container, item.ifname))

    def check_protected(self, host: Host, endpoint: EndpointId) -> None:
        """Check that an interface has its policies, unless another process has deleted them. Raises: Violation."""
        replica, (_, since_us) = host.replica, self._revisions.get(host.index, (0, self._world.now_us))
        if not isinstance(replica, Replica) or self._world.now_us - since_us < SETTLED_US:
            return
        workload = replica.policy.tables.classes.workloads.get((host.config.peer, endpoint[0]))
        if workload is None or endpoint in host.kernel.meddled:
            return
        enforced = expected_policies(self._simulation, host, replica)
        for is_into in (True, False):
            if enforced.selecting(workload, is_into=is_into) and _set_of(host, endpoint, is_into=is_into) == NO_SET:
                raise Violation(f"I17: {endpoint[0]} at {host.name} is up, but the kernel has no policy for it")

    def unfinished(self, replicas: list[tuple[Host, Replica]]) -> Iterator[str]:
        """Describe the kernels whose policy maps differ from the desired state."""
        for host, replica in replicas:
            if replica.policy.is_active and host.kernel.policy != replica.policy.tables.entries:
                yield f"the policy tables of {host.name} are not as desired"
            yield from (f"I17: {leak} at {host.name}" for leak in _leaks(self._simulation, host, replica))
            yield from (f"I17: {fault} at {host.name}" for fault in _wrong_coverage(self._simulation, host, replica))
            yield from (f"I17: {fault} at {host.name}" for fault in _wrong_recursion(self._simulation, host, replica))
            yield from _wrong_holders(host, replica, [other for other, _ in replicas])


def _wrong_holders(host: Host, replica: Replica, members: list[Host]) -> Iterator[str]:
    """Yield the addresses that a host's policy maps attribute to the wrong container."""
    tables, peers = replica.policy.tables, [other.config.peer for other in members]
    for key, workload in tables.classes.workloads.items():
        for address in workload.addresses if key[0] in peers and workload.namespace is not None else ():
            text = address_text(address)
            holders = [
                (other.config.peer, item.container)
                for other in members
                for item in other.kernel.using(text)
                if isinstance(item, ContainerAddress)
            ]
            if tables.holder(address) == key and holders and key not in holders:
                yield f"{host.name} attributes {text} to {key[1]} in its policies, but {holders[0][1]} has it"


def _leaks(simulation: Simulation, host: Host, replica: Replica) -> Iterator[str]:
    """Yield the traffic that a host's kernel allows although the policies that have reached that host deny it."""
    enforced, rules = expected_policies(simulation, host, replica), host.kernel.tables().filter
    for plug in simulation.world.traffic.plugs(host) if enforced.policies else ():
        container, peers = plug.endpoint[0], _peers_of(replica, plug.endpoint)
        workload = expected_workload(simulation, host, replica, container)
        for is_into, direction in ((True, "from"), (False, "to")):
            policies = enforced.selecting(workload, is_into=is_into)
            installed = _set_of(host, plug.endpoint, is_into=is_into)
            for peer, (protocol, port) in product(peers, TESTED_PORTS) if policies else ():
                passes = rules.is_allowed(installed, peer[0], protocol, port)
                if passes and not enforced.allows(policies, peer, (protocol, port), is_into=is_into):
                    yield f"{container} allows traffic {direction} {address_text(peer[0])} on {protocol}/{port}"


def _wrong_coverage(simulation: Simulation, host: Host, replica: Replica) -> Iterator[str]:
    """Yield the interfaces on Docker's bridge that are open although a policy covers them, or the reverse."""
    enforced = expected_policies(simulation, host, replica)
    for (container, _), coverage in host.kernel.secondaries.items():
        workload = expected_workload(simulation, host, replica, container)
        for is_into, direction, is_covered in ((True, "ingress", coverage.ingress), (False, "egress", coverage.egress)):
            is_asked = bool(enforced.selecting(workload, is_into=is_into))
            if is_covered != (is_asked and not workload.cluster):
                state = "apply" if is_covered else "are missing"
                yield f"the {direction} policies of {container} {state} on Docker's bridge"


def _wrong_recursion(simulation: Simulation, host: Host, replica: Replica) -> Iterator[str]:
    """Yield the containers that resolve external names although no rule allows an external address, or the reverse."""
    enforced = expected_policies(simulation, host, replica)
    for item in host.kernel.observe() if host.is_serving else ():
        if not isinstance(item, PolicyPort):
            continue
        policies = enforced.selecting(expected_workload(simulation, host, replica, item.container), is_into=False)
        accepting = (rule for policy in policies for rule in policy.egress or () if rule.action is Action.ACCEPT)
        only_selectors = all(rule.peers and not any(isinstance(it, Block) for it in rule.peers) for rule in accepting)
        is_closed = only_selectors and any(policy.tier == Tier.NAMESPACE for policy in policies)
        is_open = any(enforced.allows(policies, OUTSIDE, service, is_into=False) for service in TESTED_PORTS)
        for address in item.addresses:
            is_confined = address in host.confined_dns_clients
            if is_open if is_confined else is_closed:
                yield f"{item.container} resolves {'no ' * is_confined}external names from {address}"


def _peers_of(replica: Replica, endpoint: EndpointId) -> list[tuple[Address, Workload]]:
    """Return the peers against which an interface is tested; none if its host has no record of it."""
    tables, me = replica.policy.tables, replica.config.peer
    record = replica.facts.get(me, attachment_key(*endpoint), AttachmentRecord)
    if record is None:
        return []
    known = (
        (address, workload)
        for key, workload in tables.classes.workloads.items()
        for address in workload.addresses
        if key != (me, endpoint[0]) and tables.holder(address) == key
    )
    # No host allocates from slot 0.
    unknown = [(Address(cidr_of(text).subnet.lo + 1), UNKNOWN) for text in record.addresses if record.network]
    return [*islice(known, OTHERS_MAX), *unknown]


def _set_of(host: Host, endpoint: EndpointId, *, is_into: bool) -> SetId:
    """Return the set of policies that the kernel applies to an interface in one direction."""
    port = host.kernel.tables().filter.ports.get(endpoint)
    if port is None:
        return NO_SET
    return port.into if is_into else port.out_of
