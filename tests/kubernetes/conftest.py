"""The fixture for the Kubernetes cluster that the tests in this directory share."""

from __future__ import annotations

import os
from collections.abc import Iterator

import pytest

from tests.kubernetes.add_on import NetworkedCluster
from tests.kubernetes.cluster_world import NODES
from tests.kubernetes.pods import pod, ready_pods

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
_ran: list[str] = []
"""The Kubernetes releases that were used, for the terminal summary."""


@pytest.fixture(scope="session")
def network() -> Iterator[NetworkedCluster]:
    """The cluster, with weavenet installed.

    The first node has a read-only `/usr`, as on Flatcar; the others have no `/etc/machine-id`, as on k3d. The second
    uses Debian's containerd configuration. The last previously used another CNI plugin, and still has a pod called
    `before` on that network.
    """
    if os.geteuid() != 0:
        pytest.skip("nodes need root: nothing of Kubernetes is tested")
    from tests.docker.image_world import made_image
    from tests.kubernetes.programs import programs
    from tests.support.download_cache import UnavailableError

    try:
        found = programs()
    except UnavailableError as error:
        pytest.skip(f"nothing of Kubernetes is tested: {error}")
    _ran.append(f"Kubernetes {found.release}{found.lack and f', because {found.lack}'}")
    last = NODES[-1]
    made = NetworkedCluster(found, (made_image(),), {last: BRIDGE}, debian=NODES[1:2])
    try:
        made.nodes[NODES[0]].run("mount", "-o", "remount,bind,ro", "/usr")
        for name in NODES[1:]:
            made.nodes[name].run("sh", "-c", "umount /etc/machine-id && rm /etc/machine-id")
        made.apply(pod("before", last))
        ready_pods(made, "pod=before", 1)
        made.install()
        yield made
    finally:
        made.end()


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Report which Kubernetes release was tested, because that depends on what the machine has."""
    for each in _ran:
        terminalreporter.write_line(f"The cluster was one of {each}.")
