"""Supplies the migration from Weave Net with its kernel operations."""

from adapters.agent.migration.kubernetes.kernel import Kernel
from adapters.agent.migration.startup import MigrationKernel
from datapath.devices import gateway_link
from datapath.firewall import docker_bridge_dns
from datapath.netns import run_in
lazy from datapath.migration import adopted_connections, gateway_uplink, pod_adoption, router_block

MIGRATION_KERNEL = MigrationKernel(
    load_node=lambda: Kernel(pod_adoption, gateway_uplink, adopted_connections.adopt, router_block.remove),
    link_gateway=gateway_link.ensure,
    keep_dns_rules=docker_bridge_dns.check,
    run_in=run_in,
)
