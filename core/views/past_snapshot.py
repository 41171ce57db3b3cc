"""Builds the `Snapshot` of an earlier time, so that the past is shown by the same views as the present."""

from core.context import Context
from core.mesh.connections.dial_plan import DialPlan
from core.policy.containers import Containers
from core.policy.enforcement import empty_tables, load_policies
from core.policy.registry import PolicyRegistry
from core.policy.status import PolicyState
from core.services.registry import ServiceRegistry
from core.views.past_status import Past
from core.views.snapshot import Snapshot


def past_snapshot(past: Past) -> Snapshot:
    """Return the status, the links and the policies of that time. What the history lacks is empty. O(all facts)."""
    return Snapshot(
        context=past.context,
        reported=past.describe(),
        graph=past.topology.graph,
        session_graph=past.topology.session_graph,
        dial_plan=DialPlan(),
        network_claims=(),
        policy=_policy_state(past.context),
        served_names={},
        served_peers=frozenset(),
        relays={},
        unpublished=(),
        suspension="",
    )


def _policy_state(context: Context) -> PolicyState:
    registry, tables = PolicyRegistry(context), empty_tables(context.config)
    if policy_ids := registry.take_changed():
        load_policies(tables, registry, policy_ids)
        Containers(context, tables, ServiceRegistry(context).exported_udp_ports).refresh()
        tables.refresh()
    return PolicyState(registry.known, registry.digest, tables, problem="")
