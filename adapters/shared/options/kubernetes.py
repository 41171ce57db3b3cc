"""The options of an agent on a Kubernetes node, including the environment variables of Weave Net's add-on.

`weave agent --kubernetes` reads those variables, so existing manifests keep working. `with_environment` converts them
to options before the command line is parsed. This module uses only the standard library.

CHECKPOINT_DISABLE, DB_PREFIX, EXPECT_NPC, HAIRPIN_MODE, HOST_ROOT and IPTABLES_BACKEND are ignored.
"""

import argparse
import socket
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from adapters.shared.options.feature import Feature, FeatureOptions
from adapters.shared.options.feature_context import FeatureContext
from adapters.shared.options.go_flags import LaunchArguments
from adapters.shared.options.values import nickname
from core.config import Config

FLAG, NODE = "--kubernetes", "--node"
VALUES = {
    "IPALLOC_RANGE": "--ipalloc-range",
    "IPALLOC_INIT": "--ipalloc-init",
    "CONN_LIMIT": "--conn-limit",
    "WEAVE_EXPOSE_IP": "--expose",
}
"""Variables that map to options with a value."""
CLUSTER_FILE = "kubernetes-cluster"
"""The file in the data directory that records which cluster the journal belongs to."""


@dataclass(frozen=True, slots=True)
class KubernetesOptions(FeatureOptions):
    """The Kubernetes settings of an agent."""

    node: str
    """Name of this host's node."""
    kubeconfig: str
    """Path of a kubeconfig; empty for the service account of the agent's pod."""
    expose: str
    """Address that the host gets in the network; empty for any."""
    nickname: str = ""
    """The display name of this host; empty to use the node name."""

    def adapted(self, config: Config) -> Config:
        """Return the settings of a node."""
        return replace(config, is_node=True, nickname=nickname(self.nickname or self.node))


def with_environment(args: Sequence[str], env: Mapping[str, str]) -> list[str]:
    """If a command line has `--kubernetes`, add the options that the variables stand for.

    Explicit options take precedence. `--node` replaces `--kubernetes`, so the conversion is idempotent.
    """
    arguments = LaunchArguments.parse(args, ())
    if not arguments.is_on(FLAG):
        return list(args)
    explicit, extra = arguments.without(FLAG).words, env.get("EXTRA_ARGS", "").split()
    derived = [f"{NODE}={env.get('HOSTNAME') or socket.gethostname()}", "--proxy=false", "--plugin=false"]
    derived += [f"{option}={env[name]}" for name, option in VALUES.items() if env.get(name)]
    if env.get("NO_MASQ_LOCAL") != "0":
        derived.append("--no-masq-local")
    if not LaunchArguments.parse((*extra, *explicit), ()).has("--no-dns"):
        derived.append("--no-dns")
    if "WEAVE_METRICS_ADDR" in env:
        derived.append(f"--metrics-addr={env['WEAVE_METRICS_ADDR']}")
    if "WEAVE_STATUS_ADDR" not in env:
        derived.append("--status-addr=")
    # The variables are split on whitespace, as in the add-on's launch script.
    return [*derived, *extra, *explicit, *env.get("KUBE_PEERS", "").split()]


class Kubernetes(Feature):
    """Kubernetes pod networking, as a launch feature."""

    state_files = (CLUSTER_FILE,)

    def add_options(self, parser: argparse.ArgumentParser) -> None:
        """Add the Kubernetes options to those of `weave launch`."""
        add = parser.add_argument
        help_text = "run as a Kubernetes node, configured by the environment variables of Weave Net's add-on"
        add(FLAG, action="store_true", help=help_text)
        add(NODE, metavar="NAME", default="", help="Kubernetes node name of this host (HOSTNAME)")
        help_text = "kubeconfig for an agent that does not run in a pod (the pod's service account)"
        add("--kubeconfig", metavar="FILE", default="", help=help_text)
        add("--expose", metavar="CIDR", default="", help="with --node: address of this host in the network (any)")

    def read_options(
        self, parsed: argparse.Namespace, _: Mapping[str, str], context: FeatureContext
    ) -> KubernetesOptions | None:
        """Return the options; None if the host is not a Kubernetes node."""
        if not parsed.node and not parsed.kubernetes:
            return None
        node = parsed.node or socket.gethostname()
        return KubernetesOptions(node, parsed.kubeconfig, parsed.expose, parsed.nickname or "")
