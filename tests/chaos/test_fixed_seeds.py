"""A short sample of `make chaos`. Features and faults are named, so that new ones do not change what it covers."""

from pathlib import Path

import pytest

from tests.chaos.plan import choose
from tests.chaos.run import play
from tests.support.docker_daemon import pytestmark as requirements

pytestmark = [pytest.mark.nightly("a sample of make chaos"), *requirements]


@pytest.mark.parametrize(
    ("seed", "docker", "features", "faults"),
    [
        (1, "installed", "policy,service,expose,shared-labels,live-restore", "restart-docker,kill-agent,kill-dns,set"),
        (2, "newest", "policy,lock,nat,shared-labels,previous-release", "upgrade,partition,cut-power"),
    ],
    ids=("seed1-installed", "seed2-newest"),
)
def test_network_agrees_with_docker_after_each_fault(
    seed: int, docker: str, features: str, faults: str, tmp_path: Path
) -> None:
    play(choose(seed, len(faults.split(",")), features.split(","), faults.split(",")), docker, tmp_path)
