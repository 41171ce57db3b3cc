"""Runs a server and two hosts behind one Linux NAT in a guest with ESP: `shared_nat_in_guest.py DIRECTORY`.

    V - router - A
          |
          B

The NAT passes ESP for one host, which is A because it joins first. The agents of A and V are then restarted in turn.
The script writes its observations to DIRECTORY/seen.json, which `test_esp_behind_one_nat.py` checks.
"""

import json
import re
import sys
import time
from pathlib import Path
from typing import Any

from adapters.shared import agent_client
from adapters.tools.lab.hosts import Lab, peer_name
from tests.kernel.packets_each_ms import Pings
from tests.support.labs import lab_file, quiet_lab
from tests.support.waiting import eventually

NAME = "nat"
PASSWORD = ("env", "WEAVE_PASSWORD=correct horse battery")
OPTIONS = ("--docker-api=", "--proxy=false", "--plugin=false", "--no-dns")
ADDRESSES = {"V": "10.32.0.1", "A": "10.32.0.2"}
ROUTER_RULES = """table ip router {
    chain out { type nat hook postrouting priority 100; oifname to-V masquerade; }
    chain in { type filter hook input priority 0; iifname to-V ct state new drop; }
}"""
"""If the router accepted the server's first ESP packet itself, that flow would keep A's from being translated."""
PING_INTERVAL_S = 0.05
SETTLE_S = 12
"""By then, old keys are retired, and a link whose probes fail has fallen back to the sleeve."""


def run(lab: Lab, host: str, *args: str) -> str:
    result = lab.run(host, *args)
    assert result.returncode == 0, f"{host}: {args}: {result.stdout}{result.stderr}"
    return result.stdout


def transports(lab: Lab) -> dict[str, str]:
    """Return the transports of the server's established links, by host."""
    control_socket = Path(lab.environment("V")["WEAVE_RUNTIME_DIR"], "control.sock")
    lines = agent_client.query(control_socket, "/status/connections")
    by_peer = {peer: name for name, peer in re.findall(r"established encrypted +(\w+) +([0-9a-f:]+)", lines)}
    return {host: by_peer.get(peer_name(NAME, host), "") for host in "AB"}


def launch(lab: Lab, host: str, *peers: str) -> None:
    run(lab, host, *PASSWORD, "weave", "launch", *OPTIONS, "--name", peer_name(NAME, host), *peers)
    log(f"{host} is running")


def build_network(lab: Lab) -> None:
    run(lab, "router", "sysctl", "-qw", "net.ipv4.ip_forward=1")
    run(lab, "router", "nft", ROUTER_RULES)
    for host in "AB":
        run(lab, host, "ip", "route", "add", "default", "via", lab.address("router", host))
    server = lab.address("V", "router")
    launch(lab, "V")
    launch(lab, "A", server)
    for host, address in ADDRESSES.items():
        run(lab, host, "weave", "attach", f"{address}/24", str(lab.namespace(host, "c").path))
    eventually(lambda: transports(lab)["A"] == "fastdp", "ESP through the NAT")
    launch(lab, "B", server)
    eventually(lambda: transports(lab)["B"], "the second link")
    time.sleep(SETTLE_S)


def restart(lab: Lab, host: str) -> dict[str, Any]:
    """Restart an agent while the containers exchange pings."""
    pings = Pings(str(lab.namespace("A", "c").path), ADDRESSES["V"], PING_INTERVAL_S)
    pings.begin()
    try:
        run(lab, host, *PASSWORD, "weave", "upgrade", "--force")
        eventually(lambda: all(transports(lab).values()), "both links")
        time.sleep(SETTLE_S)
    finally:
        pings.end()
    associations = run(lab, "V", "ip", "-o", "xfrm", "state").splitlines()
    return {"sent": pings.sent, "lost": pings.lost, "transports": transports(lab), "associations": len(associations)}


def main() -> None:
    links = [(host, "router") for host in "VAB"]
    results = {}
    with quiet_lab(
        lab_file(NAME, ("V", "router", "A", "B"), launch=None, links=links, containers=("V.c", "A.c"))
    ) as lab:
        build_network(lab)
        for host in "AV":
            results[host] = restart(lab, host)
            log(f"restart of {host}: {results[host]}")
    Path(sys.argv[1], "seen.json").write_text(json.dumps(results, indent=1))


def log(line: str) -> None:
    """Print without buffering, because a guest that is silent for too long is treated as hung."""
    print(f"{time.monotonic():.0f} s: {line}", flush=True)


main()
