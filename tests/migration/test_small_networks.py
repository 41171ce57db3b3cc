"""Live migration from the real Weave Net on one or two hosts, where the gateway may have no router to dial."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.docker.systemd_host import NEEDS
from tests.migration.hosts import namespace_hosts
from tests.migration.network import NEEDS_WEAVE_NET, Host, Network

pytestmark = [*NEEDS, NEEDS_WEAVE_NET]


@contextmanager
def weave_net(directory: Path, host_count: int) -> Iterator[Network]:
    """Run Weave Net, with the container `web` on its first host and `db` on its last."""
    with namespace_hosts(directory, host_count) as hosts:
        network = Network(hosts, "/usr/local/bin/weave")
        network.launch_weave_net("WEAVE_NO_FASTDP=1 WEAVE_MTU=1376")
        network.start(hosts[0], "web")
        network.start(hosts[-1], "db")
        network.check_reachable("web", ["db"])
        yield network


def check_finished(network: Network, host: Host) -> None:
    assert "weave-net" not in host.run("weave status ipam")
    assert "weave-gateway" not in host.run("docker ps -a")
    migrated = list(network.containers)
    network.start(host, "new")
    network.check_addresses()
    network.check_reachable("new", migrated)


@pytest.mark.parametrize("host_count", [1, 2])
def test_containers_keep_addresses_names_and_connections(tmp_path: Path, host_count: int) -> None:
    with weave_net(tmp_path, host_count) as network:
        first, *others = network.hosts
        with network.probed(("web", "db")):
            network.migrate(first, "--first")
            network.check_reachable("web", ["db"])
            for host in others:
                network.migrate(host)
            network.wait_for(first, "weave status", "OnWeaveNet: none")
            network.migrate(first, "--finish")
        check_finished(network, first)


def test_last_host_migrates_after_the_first_is_lost(tmp_path: Path) -> None:
    with weave_net(tmp_path, 2) as network:
        lost, last = network.hosts
        network.migrate(lost, "--first")
        lost.run("docker kill weave-gateway; ip link set eth0 down")
        network.forget(lost)
        network.wait_for(last, "curl -s 127.0.0.1:6784/status", r"Peers: 1\b")
        network.migrate(last, "--first")
        assert "--finish --dead host1" in last.try_run("weave import --finish").stderr
        network.migrate(last, "--finish --dead host1")
        check_finished(network, last)
