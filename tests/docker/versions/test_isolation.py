"""Docker is the oracle for isolation: weavenet closes what its own networks close, and breaks nothing that works.

The same Compose projects run on plain Docker, and then on weavenet: as they start, with exports, and after
`weave expose`. Each container probes all others, the hosts, their LANs and the outside (`isolation/probes.py`).
"""

from collections.abc import Iterator, Sequence
from itertools import islice
from pathlib import Path

import pytest

from tests.docker.versions.compose_directory import OLD_WEAVE, install_previous
from tests.docker.versions.docker_pair import remove_containers
from tests.docker.versions.isolation import stages
from tests.docker.versions.isolation.sites import Internet, internet
from tests.docker.versions.isolation.verdict import Verdict, judge, observe_docker
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = NEEDS_PRIVILEGES
VARIANT = pytest.mark.nightly("a further variant")
LEAKY_RELEASE = "f90b59e2"
"""0.17.0."""


def verdicts(network: Internet, weave: Sequence[str] = ("weave",)) -> Iterator[tuple[str, Verdict]]:
    stages.deploy_on_docker(network)
    oracle = observe_docker(network)
    remove_containers(network.hosts[:1])
    stages.deploy_on_weavenet(network, weave)
    for stage in stages.STAGES:
        stages.enter(stage, network, weave)
        yield stage, judge(network, oracle, stage)


@pytest.mark.parametrize(
    ("docker", "host_count"),
    [
        ("installed", 1),
        ("newest", 2),
        pytest.param("installed", 2, marks=VARIANT),
        pytest.param("newest", 1, marks=VARIANT),
    ],
)
def test_containers_are_isolated_as_on_dockers_own_networks(docker: str, host_count: int, tmp_path: Path) -> None:
    with internet(docker, host_count, tmp_path) as network:
        by_stage = dict(verdicts(network))
    if report := "\n".join(
        f"In the stage '{stage}':\n{verdict}" for stage, verdict in by_stage.items() if str(verdict)
    ):
        pytest.fail(report, pytrace=False)


@pytest.mark.nightly("it tests the comparison itself")
def test_comparison_finds_the_known_leaks_of_0_17(tmp_path: Path) -> None:
    with internet("newest", 2, tmp_path) as network:
        for host in network.hosts:
            install_previous(host, LEAKY_RELEASE)
        plain, with_exports = dict(islice(verdicts(network, ("env", *OLD_WEAVE.split())), 2)).values()
    assert plain.leaks.keys() >= {
        ("outside", "request to web after app has claimed its address", "app"),
        ("outside", "request to web after app has claimed its MAC address", "app"),
        ("app", "VLAN 0", "web"),
        ("db", "non-IP frame", "worker"),
        ("db", "VLAN 7", "worker"),
        ("app", "non-IP frame", "web"),
        ("db", "DNS query", "outside"),
    }
    assert ("web", "request after app has claimed its gateway", "outside") in plain.breaks
    assert with_exports.leaks.keys() - plain.leaks.keys() >= {
        ("client", "TCP", "the other host"),
        ("client", "UDP", "the other LAN"),
        ("db", "UDP", "the other host"),
        ("db", "UDP", "the other LAN"),
        ("db", "UDP", "outside"),
    }
