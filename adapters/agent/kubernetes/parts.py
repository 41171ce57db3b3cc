"""Creates the agent's Kubernetes-only tasks, such as installing the CNI plugin and cleaning up after an uninstall."""

import os

from adapters.agent.kubernetes.api_client import ApiClient
from adapters.agent.kubernetes.cluster_change import ClusterChange
from adapters.agent.kubernetes.cni_config_writer import NetworkConfigWriter
from adapters.agent.kubernetes.generated_password import SecretWatch
from adapters.agent.kubernetes.node_agent import NodeAgent, SubmitCommand
from adapters.agent.kubernetes.node_plugins import NodePlugins
from adapters.agent.kubernetes.service_ranges import ServiceRanges
from adapters.agent.kubernetes.uninstall import Removal
from adapters.agent.part import AgentPart
from adapters.agent.runtimes.connector import Connector
from adapters.shared.options.kubernetes import KubernetesOptions
from adapters.shared.options.settings import Settings
from core.log_level import WriteLog


def node_parts(
    node: NodeAgent, settings: Settings, submit: SubmitCommand, connector: Connector, log: WriteLog
) -> list[AgentPart]:
    """Return the components, including `node`."""
    options, universe = settings.of(KubernetesOptions), settings.config.universe
    assert options is not None, "this host is a node"
    plugins = NodePlugins(os.environ, lambda: node.with_host_port)
    return [
        node,
        ClusterChange(settings.data, node.access, node.cluster_identity, log),
        SecretWatch(ApiClient(node.access), settings),
        plugins,
        NetworkConfigWriter(submit, connector, options.expose, plugins.offer, log),
        ServiceRanges(ApiClient(node.access), () if universe is None else tuple(map(str, universe.parts)), os.environ),
        Removal(ApiClient(node.access), os.environ, log),
    ]
