"""The fixtures for the Kubernetes programs and the cluster that the tests in this directory share."""

from collections.abc import Iterator

import pytest

from tests.docker.image_world import agent_image
from tests.kubernetes.add_on import NetworkedCluster
from tests.kubernetes.cluster_world import NODES
from tests.kubernetes.pods import pod, ready_pods
from tests.kubernetes.programs import programs
from tests.kubernetes.releases import Programs
from tests.support.download_cache import UnavailableError
from tests.support.privileges import why_unprivileged

BRIDGE = {
    "cniVersion": "0.4.0",
    "name": "before",
    "plugins": [
        {
            "type": "bridge",
            "isGateway": True,
            "ipam": {"type": "host-local", "ranges": [[{"subnet": "10.244.0.0/24"}]]},
        }
    ],
}
"""The configuration of another CNI plugin, the reference `bridge` plugin."""
_tested_releases: list[str] = []
"""The Kubernetes releases that were used, for the terminal summary."""


@pytest.fixture(scope="session")
def binaries() -> Programs:
    """The programs of Kubernetes. Skips the test if this machine cannot run a cluster."""
    if reason := why_unprivileged():
        pytest.skip(reason)
    try:
        return programs()
    except UnavailableError as error:
        pytest.skip(f"nothing of Kubernetes is tested: {error}")


@pytest.fixture(scope="session")
def network(binaries: Programs) -> Iterator[NetworkedCluster]:
    """The cluster, with weavenet installed.

    The first node has a read-only `/usr`, as on Flatcar; the others have no `/etc/machine-id`, as on k3d. The second
    uses Debian's containerd configuration. The last previously used another CNI plugin, and still has a pod called
    `before` on that network.
    """
    _tested_releases.append(
        f"Kubernetes {binaries.release}{binaries.fallback_reason and f', because {binaries.fallback_reason}'}"
    )
    last = NODES[-1]
    cluster = NetworkedCluster(binaries, (agent_image(),), {last: BRIDGE}, debian=NODES[1:2])
    try:
        cluster.nodes[NODES[0]].run("mount", "-o", "remount,bind,ro", "/usr")
        for name in NODES[1:]:
            cluster.nodes[name].run("sh", "-c", "umount /etc/machine-id && rm /etc/machine-id")
        cluster.apply(pod("before", last))
        ready_pods(cluster, "pod=before", 1)
        cluster.install()
        yield cluster
    finally:
        cluster.end()


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Report which Kubernetes release was tested, because that depends on what the machine has."""
    for release_name in _tested_releases:
        terminalreporter.write_line(f"The cluster was one of {release_name}.")
