"""Tests with real daemons that the addresses on `docker_gwbridge` are bound as Docker has assigned them."""

import re
from pathlib import Path

import pytest

from tests.docker.versions.both_dockers import NEWEST_AND_NIGHTLY_OLDER, unstarted_host
from tests.docker.versions.newest_docker import pytestmark as pytestmark
from tests.support.busybox import IMAGE
from tests.support.waiting import eventually

PUBLIC = "198.18.9.1"
ALARM = "has an address that belongs to another"


@pytest.mark.parametrize("version", NEWEST_AND_NIGHTLY_OLDER)
def test_container_cannot_take_a_published_port_even_while_no_agent_runs(tmp_path: Path, version: str) -> None:
    host = unstarted_host(version, tmp_path)

    def outward(container: str) -> tuple[str, ...]:
        return re.search(
            r"dev (\S+) +src (\S+)", host("docker", "exec", container, "ip", "route", "get", PUBLIC)
        ).groups()

    def serves_shop() -> bool:
        return "shop" in host.try_run("busybox", "nc", "-w1", PUBLIC, "8080").stdout

    def assert_shop_keeps_its_port() -> None:
        host.try_run("docker", "exec", "blog", "arping", "-U", "-c1", "-w1", "-I", device, "-s", address, address)
        assert serves_shop()

    with host:
        host("ip", "address", "add", PUBLIC, "dev", "lo")
        host("weave", "launch")
        for name, option in (("blog", "--cap-add=NET_ADMIN"), ("shop", "-p8080:80")):
            host("docker", "network", "create", "--driver=weavenet", "--ipam-driver=null", name)
            server = ("nc", "-ll", "-p", "80", "-e", "echo", name)
            host("docker", "run", "-d", f"--name={name}", f"--net={name}", option, IMAGE, *server)
        eventually(serves_shop, "the published port")
        (device, _), (_, address) = outward("blog"), outward("shop")
        host(
            "docker", "exec", "blog", "sh", "-ec", f"ip addr flush dev {device}; ip addr add {address}/16 dev {device}"
        )
        assert_shop_keeps_its_port()
        host("weave", "stop")
        assert_shop_keeps_its_port()

        # The new agent finds the address at the older port first, and has to ask Docker.
        host("weave", "launch", "--resume")
        eventually(lambda: ALARM in host.try_run("weave", "status").stdout, "the alarm")
        eventually(serves_shop, "the published port")
        assert_shop_keeps_its_port()
        host("docker", "rm", "-f", "blog")
        eventually(lambda: ALARM not in host.try_run("weave", "status").stdout, "the end of the alarm")

        host("docker", "rm", "-f", "shop")
        host("weave", "reset")
        assert host("tc", "filter", "show", "dev", "docker_gwbridge", "ingress") == ""
