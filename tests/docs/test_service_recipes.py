"""Runs the recipes for services on Compose networks with a NAT, and with real Docker, Compose, Traefik and Redis."""

import json
import shutil
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.docs.example_runner import DOCS
from tests.docs.example_runner import pytestmark as requirements
from tests.docs.examples import FENCE, Example, examples
from tests.docs.home_network import ACME, ADDRESSES, SERVER, HomeNetwork, home_network
from tests.docs.tutorial_reader import follow
from tests.support import debian_root
from tests.support.applications import applications_image
from tests.support.busybox import busybox_image
from tests.support.docker_host import eventually

pytestmark = [pytest.mark.nightly("a long guide"), *requirements]
PAGE, SECTION = DOCS / "how-to" / "services.md", "Forward ports between a server and a home"
RECIPES = Path(__file__).parent / "recipes" / "services.md"
"""The further recipes, of which the page shows only the import of the NAS."""
NAS, PLAYERS = "192.168.1.20", 20
GAME = """
import signal, socket, sys
signal.signal(signal.SIGTERM, lambda *_: sys.exit())
sock = socket.socket(type=socket.SOCK_DGRAM)
sock.bind(("", 27015))
while True:
    data, client = sock.recvfrom(65535)
    sock.sendto(f"{sys.argv[1]} {client[0]} ".encode() + data, client)
"""
"""Responds with the name of its host, the client's address as it sees it, and the request."""
PLAY = f"""
import json, socket
players = [socket.socket(type=socket.SOCK_DGRAM) for _ in range({PLAYERS})]
for number, sock in enumerate(players):
    sock.bind(("", 40000 + number))
    sock.connect(("{ADDRESSES[SERVER]}", 27015))
    sock.settimeout(2)
    sock.send(str(number).encode().ljust(200 * number))
print(json.dumps([sock.recv(65535).decode().split() for sock in players]))
"""
"""All players send at once, up to 3,800 bytes each. They keep their ports, so each run continues the same flows."""
STAND_INS = {
    "home1": ("ghcr.io/home-assistant/home-assistant:stable", ["sleep", "100000"]),
    "home2": ("eclipse-mosquitto", ["sh", "-c", "echo broker >/index.html; exec busybox httpd -f -p 1883 -h /"]),
}
"""By host, the name and the command of an image that stands in for Home Assistant, and of one for its broker."""


@pytest.fixture
def network(tmp_path: Path) -> Iterator[HomeNetwork]:
    if shutil.which("pebble") is None:
        pytest.skip("pebble is not installed: the recipes for services are not tested")
    image = applications_image("postgresql", "libicu*")
    with home_network(tmp_path) as network:
        network.hosts[SERVER]("weave", "launch", "--secure")
        words = network.hosts[SERVER]("weave", "token").split()
        for name in ("home1", "home2"):
            host = network.hosts[name]
            host("weave", "launch", "--join", words[words.index("--join") + 1])
            command = json.dumps(["python3", "-c", GAME, name])
            host("docker", "import", f"--change=CMD {command}", "-", "example/game", data=image)
        redis = '--change=CMD ["redis-server", "--protected-mode", "no"]'
        network.hosts["home1"]("docker", "import", redis, "-", "redis", data=image)
        for name, (title, command) in STAND_INS.items():
            network.hosts[name](
                "docker", "import", f"--change=CMD {json.dumps(command)}", "-", title, data=busybox_image()
            )
        yield network


def test_recipes_work_from_behind_a_nat_through_a_move_and_reboots(network: HomeNetwork) -> None:
    for page, example in _blocks():
        if "service import" in example.text:
            _start_nas(network)
        if "redis-cli" in example.text:
            network.shells["home2"].run(f'redis-cli() {{ chroot {debian_root.applications()} redis-cli "$@"; }}')
        follow(example, network, page)
        if "service export game" in example.text:
            _check_players(network, "home1")
        if "service export mqtt" in example.text:
            _check_broker(network)
        if "home2=server" in example.text:
            _check_that_the_game_returns(network)
        if "docker compose up" in example.text:
            _check_nas(network)

    network.hosts[SERVER]("weave", "service", "rm", "game", "nas", "mqtt")
    remains = "ip -4 -o addr show dev weave; nft list tables | grep -E 'weave-(edge|services)' || :"
    eventually(lambda: not any(host("sh", "-c", remains) for host in network.hosts.values()), "no address or rule")


def _blocks() -> list[tuple[Path, Example]]:
    """Return the blocks of the game server, and then those of the other recipes, each with its file."""
    page, recipes = PAGE.read_text("utf-8"), RECIPES.read_text("utf-8")
    game = [example for example in examples(page, SERVER) if example.section == SECTION]
    assert game, f"{PAGE.name} lacks the section {SECTION}"
    section = page.partition(f"\n## {SECTION}\n")[2].partition("\n## ")[0]
    not_run = [text for _, info, text in FENCE.findall(section) if info == "sh" and text not in recipes]
    assert not not_run, f"{RECIPES.name} must run each command of the page that names no host"
    return [*((PAGE, example) for example in game), *((RECIPES, example) for example in examples(recipes, SERVER))]


def _check_players(network: HomeNetwork, game_host: str) -> None:
    """Check that each player gets its own response, and that the game sees the address of the players' router."""

    responses: list[list[str]] = []

    def play() -> bool:
        result = network.hosts["home1"].try_run(sys.executable, "-c", PLAY)
        responses[:] = json.loads(result.stdout or "[]")
        assert [number for _, _, number in responses] == [str(number) for number in range(len(responses))]
        return [host for host, _, _ in responses] == [game_host] * PLAYERS

    eventually(play, f"a response from {game_host} for each player")
    server = network.hosts[SERVER]
    assert {client for _, client, _ in responses} == {ACME}
    connections = server("weave", "status", "connections").splitlines()
    assert any(f"({game_host})" in line and "encrypted" in line and "sleeve" in line for line in connections)


def _check_that_the_game_returns(network: HomeNetwork) -> None:
    _check_players(network, "home2")
    for name in ("home2", SERVER):
        network.reboot(name)
        _check_players(network, "home2")


def _check_broker(network: HomeNetwork) -> None:
    home, fetch = network.hosts["home1"], ("busybox", "timeout", "2", "busybox", "wget", "-qO-", "-Y", "off")
    eventually(lambda: home.try_run("docker", "exec", "house-hub-1", *fetch, "localhost:1883").stdout == "broker\n")
    assert network.hosts["home2"](*fetch, f"{ADDRESSES['home1']}:1883") == "broker"


def _start_nas(network: HomeNetwork) -> None:
    """Serve two ports at a further address in the LAN, and one on the importing host."""
    network.hosts["home2"]("ip", "addr", "add", f"{NAS}/24", "dev", "eth0")
    for name, address in (("home2", f"{NAS}:5000"), ("home2", f"{NAS}:5001"), ("home1", "2222")):
        serve = f"mkdir -p /run/www; echo {name} >/run/www/index.html; busybox httpd -p {address} -h /run/www"
        network.hosts[name]("sh", "-c", f"{serve} >/dev/null 2>&1")


def _check_nas(network: HomeNetwork) -> None:
    server, home = network.hosts[SERVER], network.hosts["home1"]
    curl = f"curl -sk -m 5 --resolve nas.example.com:443:{ADDRESSES[SERVER]} https://nas.example.com/"
    eventually(lambda: network.shells["home1"].run(curl, is_strict=False) == "home2", "the NAS behind Traefik")

    server("docker", "run", "-d", "--name=probe", "--net=proxy", "--cap-add=NET_ADMIN", "nginx:alpine")
    probe = ("docker", "exec", "probe", "busybox")
    [address] = [word for word in home("weave", "ps", "weave:expose").split() if word.endswith("/22")]
    address = address.removesuffix("/22")
    server(*probe, "ip", "route", "add", NAS, "via", address)
    assert server(*probe, "wget", "-qO-", "nas:5000") == "home2"
    for closed in (f"{address}:2222", f"{NAS}:5000", f"{NAS}:5001"):
        assert home.succeeds("busybox", "wget", "-qO-", "-Y", "off", closed), "the server runs"
        assert not server.succeeds(*probe, "timeout", "2", "wget", "-qO-", closed)
