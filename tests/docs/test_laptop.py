"""Runs the guide for laptops: a booted host with systemd-resolved, behind a NAT, and real Compose and Redis."""

import subprocess
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.chaos.hosts import Router
from tests.docker import systemd_host
from tests.docs.example_runner import DOCS
from tests.docs.example_runner import pytestmark as requirements
from tests.docs.examples import examples
from tests.docs.home_network import ADDRESSES, ROUTER, SERVER, HomeNetwork
from tests.docs.machines import Shell
from tests.docs.tutorial_reader import follow
from tests.support import debian_root
from tests.support.applications import applications_image
from tests.support.docker_host import eventually
from tests.support.download_cache import UnavailableError
from tests.support.machine import Machine
from tests.support.resolved_host import ResolvedHost

pytestmark = [pytest.mark.nightly("a longer guide"), *requirements, *systemd_host.NEEDS]
PAGE = DOCS / "how-to" / "laptop.md"
NAME, OTHER_HOST, LAPTOP_ADDRESS, STRANGER = "db.shop_default.weave.local", "home1", "192.168.1.13", "203.0.113.9"
PROJECT = """mkdir shop; cd shop
echo 'services: {db: {image: redis, restart: unless-stopped}, web: {image: "nginx:alpine"}}' >compose.yaml"""


class LaptopNetwork(HomeNetwork):
    """The server, a host at home, and a laptop beside it."""

    def add_laptop(self) -> None:
        self.laptop = ResolvedHost(self._directory / "laptop")
        self.laptop.add_program("redis-cli", "usr/bin/redis-cli", debian_root.applications())
        self._stack.callback(self.laptop.crash)
        self._boot_laptop()

    def reboot_laptop(self) -> None:
        self.router("ip", "link", "delete", "to-laptop")
        self.laptop.crash()
        self._boot_laptop()

    def _boot_laptop(self) -> None:
        """It gets its network only after the agent has started, as over Wi-Fi."""
        self.laptop.boot()
        link = f"link add to-laptop netns {self.router.pid} type veth peer name eth0 netns {self.laptop.pid}"
        subprocess.run(("ip", *link.split()), check=True)
        self.router("ip", "link", "set", "to-laptop", "master", "lan", "up")
        script = f"ip addr add {LAPTOP_ADDRESS}/24 dev eth0; ip link set eth0 up; ip route add default via 192.168.1.1"
        self.laptop("sh", "-ec", script)
        self.shells["laptop"] = self._stack.enter_context(Shell(self.laptop.command("bash")))


@pytest.fixture
def network(tmp_path: Path) -> Iterator[LaptopNetwork]:
    image = applications_image("postgresql", "libicu*", "python3*", "nginx")
    with ExitStack() as stack:
        router = Router()
        stack.callback(router.power_off)
        router("sh", "-ec", ROUTER, str(tmp_path))
        try:
            network = LaptopNetwork(router, tmp_path, debian_root.compose().parent, stack)
            network.add_laptop()
        except UnavailableError as error:
            pytest.skip(f"THE GUIDE FOR LAPTOPS IS NOT TESTED: {error}")
        redis = ('--change=CMD ["redis-server", "--protected-mode", "no"]', "--change=EXPOSE 6379")
        for name in (SERVER, OTHER_HOST):
            network.add(name, ())
            network.hosts[name]("docker", "import", *redis, "-", "redis", data=image)
        network.hosts[SERVER]("weave", "launch", "--secure")
        words = network.hosts[SERVER]("weave", "token").split()
        network.hosts[OTHER_HOST]("weave", "launch", "--join", words[words.index("--join") + 1])
        for name in (SERVER, OTHER_HOST):
            network.shells[name].run(f"settled; {PROJECT}")
        network.shells[SERVER].run(f"weave compose-up {SERVER}")
        yield network


def test_a_laptop_behind_a_nat_reaches_a_database_by_name_through_a_reboot_and_a_move(network: LaptopNetwork) -> None:
    laptop, server = network.laptop, network.hosts[SERVER]
    for example in examples(PAGE.read_text("utf-8"), SERVER):
        follow(example, network, PAGE)
    first_address = laptop.address_of(NAME)
    assert laptop("getent", "hosts", first_address).split()[1] == "shop-db-1.shop_default.weave.local"
    for name in ("db", NAME):
        assert server("weave", "why", "laptop", f"{name}:6379").startswith("allowed: host laptop to shop/shop-db-1")
    [address] = (word for word in laptop("weave", "ps").split() if word.endswith("/22"))
    assert f"{address} [shop_default]" in " ".join(server("weave", "ls", "laptop").split())
    assert "is held by host laptop" in server("weave", "why", address.removesuffix("/22"))
    assert "host laptop to db" in server("weave", "policy", "rm", "--dry-run", "shop/db-for-laptop")
    assert not _answers(network.router, LAPTOP_ADDRESS, 6379), "the export on localhost is closed to the LAN"

    eventually(lambda: _answers(network.router, ADDRESSES[SERVER], 16379), "the guest's connection")
    network.router(
        "sh", "-ec", f"ip addr add {STRANGER}/32 dev wan; ip route add {ADDRESSES[SERVER]} dev wan src {STRANGER}"
    )
    assert not _answers(network.router, ADDRESSES[SERVER], 16379), "only the guest's address is admitted"
    network.router("ip", "route", "del", ADDRESSES[SERVER])

    network.reboot_laptop()
    eventually(lambda: _answers(laptop, NAME, 6379), "the database after a reboot")

    for name in (SERVER, OTHER_HOST):
        network.shells[name].run(f"weave compose-up {OTHER_HOST}=db {SERVER}")
    assert [name for name, host in network.hosts.items() if host("docker", "ps", "-qf", "name=db")] == [OTHER_HOST]
    eventually(lambda: _answers(laptop, NAME, 6379) and _answers(laptop, "localhost", 6379), "the moved database")
    assert laptop.address_of(NAME) != first_address


def _answers(client: Machine, host: str, port: int) -> bool:
    redis_cli = ResolvedHost.program("usr/bin/redis-cli", debian_root.applications())
    return client.try_run("sh", "-c", f"timeout 2 {redis_cli} -h {host} -p {port} ping").stdout.strip() == "PONG"
