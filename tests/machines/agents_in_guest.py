"""Runs two agents over ESP in a guest with a distribution's kernel: `agents_in_guest.py DIRECTORY`.

They start with the release in DIRECTORY/old, and are upgraded one by one. Then one host exports a port to a
container on a named network, its route gets another source address, the network is locked, and the other is revoked.

The script writes its observations to DIRECTORY/seen.json, which `test_esp_with_agents.py` checks.
"""

import json
import re
import socket
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from adapters.shared import agent_client, host_keys
from adapters.tools.lab.hosts import Lab, peer_name
from core.defaults import ENDPOINT, IFNAME
from core.kernel.ifnames_and_macs import inner_ifname
from datapath.firewall import overlay_firewall
from datapath.netns import run_in
from tests.kernel.packets_each_ms import Pings
from tests.support.labs import lab_file, quiet_lab
from tests.support.waiting import eventually

NAME, HOSTS = "esp", "AB"
PASSWORD = ("env", "WEAVE_PASSWORD=correct horse battery")
OPTIONS = ("--docker-api=", "--proxy=false", "--plugin=false", "--no-dns")
ADDRESSES = {"A": "10.32.0.1", "B": "10.32.0.2"}
PING_INTERVAL_S = 0.01
"""More pings would take much of the emulated CPU."""
SECOND_ADDRESS = "198.18.2.7"
NETWORK, PORT, SIZE_BYTES = "games_default", 27015, 50_000
FAILOVER_S = 5
"""By then, a link whose probes fail has fallen back to the sleeve."""


class Network:
    """Two hosts with one container each."""

    def __init__(self, lab: Lab) -> None:
        self.lab = lab

    def run(self, host: str, *args: str) -> str:
        result = self.lab.run(host, *args)
        assert result.returncode == 0, f"{host}: {args}: {result.stdout}{result.stderr}"
        return result.stdout

    def query(self, host: str, route: str) -> str:
        """Send a request to an agent. Starting `weave` would take seconds of emulation for each poll."""
        return agent_client.query(self.control_socket(host), route)

    def control_socket(self, host: str) -> Path:
        return Path(self.lab.environment(host)["WEAVE_RUNTIME_DIR"], "control.sock")

    def associations(self, host: str) -> dict[str, str]:
        """Return the algorithms of the security associations in a host's kernel, by SPI."""
        return dict(
            re.findall(r"spi (\w+) .*? aead (\w+)", self.run(host, "ip", "-o", "xfrm", "state").replace("\t", " "))
        )

    def wait_for_esp(self, retired: dict[str, str]) -> None:
        """Wait until both hosts use ESP, with one association per direction and none of `retired`."""

        def is_ready(host: str) -> bool:
            current = self.associations(host)
            is_rekeyed = len(current) == len(HOSTS) and not current.keys() & retired.keys()
            return is_rekeyed and "established encrypted   fastdp" in self.query(host, "/status/connections")

        eventually(lambda: all(map(is_ready, HOSTS)), "ESP with new keys")

    def reaches(self, source: str, target: str) -> bool:
        return self.lab.run(f"{source}.c", "ping", "-c1", "-W1", ADDRESSES[target]).returncode == 0

    def launch(self, weave: str) -> None:
        for host, peers in (("A", ()), ("B", (self.lab.address("A", "B"),))):
            self.run(host, *PASSWORD, weave, "launch", *OPTIONS, "--name", peer_name(NAME, host), *peers)
            log(f"{host} is running")
        for host in HOSTS:
            self.run(host, weave, "attach", f"{ADDRESSES[host]}/24", str(self.lab.namespace(host, "c").path))
        self.wait_for_esp({})
        eventually(lambda: self.reaches("A", "B"))

    def upgrade(self, host: str) -> None:
        retired = self.associations(host)
        self.run(host, *PASSWORD, "weave", "upgrade", "--force")
        self.wait_for_esp(retired)

    def export(self) -> dict[str, Any]:
        """Download from a container on B's named network through a port of A, and count what ESP has carried."""
        address = self._attach_game()
        game = str(self.lab.namespace("B", "game").path)
        with run_in(game, lambda: socket.create_server(("", PORT))) as server:
            options = ("--network", NETWORK, "--to", address, "--masquerade")
            self.run("A", "weave", "service", "export", "game", str(PORT), *options)
            eventually(lambda: address in self.lab.run("A", "nft", "list", "ruleset").stdout, "the export")
            before, port = self._esp_bytes(), (self.lab.address("A", "B"), PORT)
            with run_in(str(self.lab.namespace("B").path), lambda: socket.create_connection(port)) as client:
                with server.accept()[0] as connection:
                    connection.sendall(bytes(SIZE_BYTES))
                received = len(client.makefile("rb").read())
        carried = self._esp_bytes() - before
        self.run("A", "weave", "service", "rm", "game")
        return {"is_complete": received == SIZE_BYTES, "is_over_esp": carried >= SIZE_BYTES}

    def _attach_game(self) -> str:
        """Attach a container on B to a named network as the Docker plugin does, and return its address."""
        holder, netns = f"{ENDPOINT}game", str(self.lab.namespace("B", "game").path)
        form = [("container", holder), ("ifname", IFNAME), ("network", NETWORK)]
        cidr = agent_client.send_request(self.control_socket("B"), "POST", "/attach", form).strip()
        device = inner_ifname(holder, IFNAME)
        self.run("B", "ip", "link", "set", device, "netns", netns)
        self.run("B.game", "sh", "-ec", f"ip address add {cidr} dev {device}; ip link set {device} up")
        return cidr.partition("/")[0]

    def _esp_bytes(self) -> int:
        return sum(map(int, re.findall(r"lifetime current:\s+(\d+)", self.run("A", "ip", "-s", "xfrm", "state"))))

    def change_route_source(self) -> None:
        """Make A's route to B prefer an address that B does not know."""
        self.run("A", "ip", "address", "add", f"{SECOND_ADDRESS}/32", "dev", "to-B")
        self.run("A", "ip", "route", "add", self.lab.address("B", "A"), "dev", "to-B", "src", SECOND_ADDRESS)
        time.sleep(FAILOVER_S)

    def lock(self) -> None:
        self.run("A", "weave", "lock")
        directories = [Path(self.lab.environment(host)["WEAVE_DATA_DIR"]) for host in HOSTS]
        eventually(lambda: all(map(host_keys.is_locked, directories)), "the lock")
        self.wait_for_esp({})

    def observe(self, step: Callable[[], None]) -> dict[str, Any]:
        """Perform a step while the containers exchange pings, and return their loss and the ciphers afterwards."""
        pings = Pings(str(self.lab.namespace("A", "c").path), ADDRESSES["B"], PING_INTERVAL_S)
        pings.begin()
        try:
            step()
            time.sleep(1)
        finally:
            pings.end()
        connections = json.loads(self.query("B", "/report"))["Router"]["Connections"]
        return {
            "sent": pings.sent,
            "lost": pings.lost,
            "algorithms": sorted({name for host in HOSTS for name in self.associations(host).values()}),
            "reported": [line["Attrs"].get("cipher") for line in connections if line["State"] == "established"],
        }

    def revoke_b(self) -> dict[str, Any]:
        """Revoke B, and return what A's kernel still holds for it."""
        self.run("A", "weave", "revoke", peer_name(NAME, "B"))
        eventually(lambda: "this host was revoked" in self.query("B", "/status/connections"), "the revocation")
        eventually(lambda: not self.associations("A") and not self.run("A", "ip", "xfrm", "policy"), "no IPsec for B")
        firewall = run_in(str(self.lab.namespace("A").path), overlay_firewall.observe)
        assert firewall is not None
        return {
            "exceptions": [*firewall.sealed, *firewall.trusted],
            "reaches": [self.reaches("A", "B"), self.reaches("B", "A")],
        }


def main() -> None:
    out = Path(sys.argv[1])
    results: dict[str, Any] = {}
    with quiet_lab(lab_file(NAME, HOSTS, launch=None, containers=("A.c", "B.c", "B.game"))) as lab:
        network = Network(lab)
        network.launch(str(out / "old/weave"))
        steps: dict[str, Callable[[], object]] = {
            "one upgraded": lambda: network.observe(lambda: network.upgrade("B")),
            "both upgraded": lambda: network.observe(lambda: network.upgrade("A")),
            "metrics": lambda: re.findall(r'weave_esp_errors_total{reason="(\w+)"}', network.query("A", "/metrics")),
            "export": network.export,
            "other source": lambda: network.observe(network.change_route_source),
            "locked": lambda: network.observe(network.lock),
            "revoked": network.revoke_b,
        }
        for name, step in steps.items():
            results[name] = step()
            log(f"{name}: {results[name]}")
    (out / "seen.json").write_text(json.dumps(results, indent=1))


def log(line: str) -> None:
    """Print without buffering, because a guest that is silent for too long is treated as hung."""
    print(f"{time.monotonic():.0f} s: {line}", flush=True)


main()
