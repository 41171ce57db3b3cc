"""The options of an agent on a Kubernetes node, and the environment that the add-on of Weave Net knows.

`weave agent --kubernetes` takes its settings from the variables of that add-on, so that its manifests keep their
meaning. `with_environment` turns them into options before anything else reads the command line. Standard library only.

Without a function here are CHECKPOINT_DISABLE, DB_PREFIX, EXPECT_NPC, HAIRPIN_MODE, HOST_ROOT and IPTABLES_BACKEND.
"""

from __future__ import annotations

import argparse
import socket
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from adapters.shared.options.feature import Feature, FeatureContext, FeatureOptions
from adapters.shared.options.values import nickname
from core.config import Config

FLAG, NODE = "--kubernetes", "--node"
VALUES = {
    "IPALLOC_RANGE": "--ipalloc-range",
    "IPALLOC_INIT": "--ipalloc-init",
    "CONN_LIMIT": "--conn-limit",
    "WEAVE_EXPOSE_IP": "--expose",
}
"""Variables that are options with a value."""
METRICS_ADDRESS = "0.0.0.0:6782"
CLUSTER_FILE = "kubernetes-cluster"
"""Beside the journal; records to which cluster that belongs."""


@dataclass(frozen=True, slots=True)
class KubernetesOptions(FeatureOptions):
    """What an agent is told about its cluster."""

    node: str
    """Name of this host's node."""
    kubeconfig: str
    """Path of a kubeconfig; empty for the service account of the agent's pod."""
    expose: str
    """Address that the host gets in the network; empty for any."""
    nickname: str = ""
    """Name of this host for people; empty for that of its node."""

    def adapted(self, config: Config) -> Config:
        """Return the settings of a node."""
        return replace(config, is_node=True, nickname=nickname(self.nickname or self.node))


def with_environment(words: Sequence[str], env: Mapping[str, str]) -> list[str]:
    """Return a command line with the variables as options, if it has `--kubernetes`, and else as it is.

    Options that are typed count more. The result has `--node` instead, so it may pass here again.
    """
    if FLAG not in words:
        return list(words)
    typed = [word for word in words if word != FLAG]
    found = [f"{NODE}={env.get('HOSTNAME') or socket.gethostname()}", "--proxy=false", "--plugin=false"]
    found += [f"{option}={env[name]}" for name, option in VALUES.items() if env.get(name)]
    if env.get("NO_MASQ_LOCAL") != "0":
        found.append("--no-masq-local")
    if not any(word.startswith("--no-dns") for word in (*typed, *env.get("EXTRA_ARGS", "").split())):
        found.append("--no-dns")
    found.append(f"--metrics-addr={env.get('WEAVE_METRICS_ADDR', METRICS_ADDRESS)}")
    if "WEAVE_STATUS_ADDR" not in env:
        found.append("--status-addr=")
    # As a shell splits them where the add-on starts its agent.
    return [*found, *env.get("EXTRA_ARGS", "").split(), *typed, *env.get("KUBE_PEERS", "").split()]


class Kubernetes(Feature):
    """Makes an agent the network of a node."""

    state_files = (CLUSTER_FILE,)

    def add_options(self, parser: argparse.ArgumentParser) -> None:
        """Add them."""
        add = parser.add_argument
        about = "run as a Kubernetes node, configured by the environment variables of Weave Net's add-on"
        add(FLAG, action="store_true", help=about)
        add(NODE, metavar="NAME", default="", help="Kubernetes node name of this host (HOSTNAME)")
        about = "kubeconfig for an agent that does not run in a pod (the pod's service account)"
        add("--kubeconfig", metavar="FILE", default="", help=about)
        add("--expose", metavar="CIDR", default="", help="with --node: address of this host in the network (any)")

    def read_options(
        self, asked: argparse.Namespace, _: Mapping[str, str], around: FeatureContext
    ) -> KubernetesOptions | None:
        """Return the options; None if the host is no node."""
        if not asked.node and not asked.kubernetes:
            return None
        node = asked.node or socket.gethostname()
        return KubernetesOptions(node, asked.kubeconfig, asked.expose, asked.nickname or "")
