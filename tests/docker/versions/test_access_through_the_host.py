"""What a host with the oldest or the newest Docker lets through: to isolated subnets, and to Docker's API."""

from collections.abc import Iterator

import pytest

from tests.docker.versions.both_dockers import NEWEST_AND_NIGHTLY_OLDER, docker_host
from tests.docker.versions.docker_pair import address_of
from tests.docker.versions.newest_docker import pytestmark as pytestmark
from tests.support.busybox import IMAGE
from tests.support.docker_host import DockerHost
from tests.support.waiting import eventually

UPLINK = "198.18.9.1"
SERVER = ("sh", "-c", "mkdir /www; echo hello >/www/index.html; exec httpd -f -p 80 -h /www")
CONFIG_FILE = "/etc/docker/daemon.json"


@pytest.fixture(scope="module", params=NEWEST_AND_NIGHTLY_OLDER)
def host(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[DockerHost]:
    with docker_host(request.param, tmp_path_factory.mktemp("access")) as host:
        host("sh", "-ec", f"ip link add eth0 type veth; ip addr add {UPLINK}/30 dev eth0; ip link set eth0 up")
        host("weave", "launch")
        yield host


def test_plugin_containers_reach_other_subnets_of_an_exposed_host_only_through_its_ports(host: DockerHost) -> None:
    def reaches(address: str) -> bool:
        return host.succeeds("timeout", "3", "docker", "exec", "client", "wget", "-qO-", f"http://{address}/")

    create = ("docker", "network", "create", "-dweavemesh", "--ipam-driver=weavemesh")
    host(*create, "--subnet=10.40.1.0/24", "back")
    host(*create, "--subnet=10.40.2.0/24", "blog")
    for options in (("--name=db", "--net=back", "-p8081:80"), ("--name=client", "--net=blog")):
        host("docker", "run", "-d", "--stop-signal=KILL", *options, IMAGE, *SERVER)
    db = address_of(host, "db", "back")
    host("weave", "expose", "net:10.40.1.0/24")
    host("weave", "service", "export", "shop", "8080", "--to", f"{db}:80")
    eventually(lambda: reaches(f"{UPLINK}:8080"))
    eventually(lambda: reaches(f"{UPLINK}:8081"))
    assert not reaches(db)
    host("docker", "rm", "-f", "db", "client")


def test_proxy_does_not_listen_on_tcp_while_the_configuration_of_docker_is_invalid(host: DockerHost) -> None:
    listen = ("weave", "set", "-H", "tcp://127.0.0.1:12375")
    host("sh", "-ec", "mkdir -p /etc/docker; mount -t tmpfs tmpfs /etc/docker")
    host("tee", CONFIG_FILE, data=b'{"debug": false,}')
    refused = host.try_run(*listen)
    assert (refused.returncode, CONFIG_FILE in refused.stderr) == (1, True), refused.stderr

    host("tee", CONFIG_FILE, data=b'{"debug": false}')
    host(*listen)
    eventually(lambda: host.succeeds("docker", *listen[2:], "version"))
