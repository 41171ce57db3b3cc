"""Connects from a container to IPVS services, set up as in kube-proxy's IPVS mode: `ipvs_in_guest.py DIRECTORY`.

It runs in a guest kernel, and writes which endpoints responded to DIRECTORY/seen.json, which the test checks.
"""

import contextlib
import json
import os
import socket
import struct
import sys
from pathlib import Path

from core.kernel.policy_objects import EgressRule
from tests.kernel.bpf.clashing_connections import SERVER_PORT, WAYS, Pair
from tests.kernel.kube_proxy_rules import ENDPOINT_PORT, PORT
from tests.kernel.policy_world import FAR, ONE, SERVICES, TCP, TWO, PolicyWorld, rule
from tests.support import guest_modules as modules

NEEDED = ("ip_vs", "ip_vs_rr", "dummy")
ADD_SERVICE, ADD_DESTINATION = 1154, 1159
"""The socket options that configure IPVS. Source: linux/ip_vs.h."""
SERVICE, DESTINATION = struct.Struct("=H2x4sHxxI16sII4s"), struct.Struct("=4sHxxIiII")
ONE_HOST = b"\xff" * 4


def add_service(address: str, endpoint: str, ports: tuple[int, int] = (PORT, ENDPOINT_PORT)) -> None:
    """Add an IPVS service that forwards to one endpoint. `ports` are those of both."""
    port, endpoint_port = map(socket.htons, ports)
    service = SERVICE.pack(TCP, socket.inet_aton(address), port, 0, b"rr", 0, 0, ONE_HOST)
    target = DESTINATION.pack(socket.inet_aton(endpoint), endpoint_port, 0, 1, 0, 0)
    with socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_RAW) as control:
        control.setsockopt(socket.IPPROTO_IP, ADD_SERVICE, service)
        control.setsockopt(socket.IPPROTO_IP, ADD_DESTINATION, service + target)


def kept_ports(world: PolicyWorld) -> list[list[bool]]:
    """Return which of two clashing connections keep their source port, for both orders."""
    service = SERVICES[TWO].address
    world.a.run(lambda: add_service(service, TWO, (SERVER_PORT, SERVER_PORT)))
    results = []
    for ways in (WAYS, WAYS[::-1]):
        with contextlib.ExitStack() as stack:
            results.append(Pair(stack, world.containers[ONE], world.containers[TWO], TWO, service).kept_ports(ways))
    return results


def main() -> None:
    out, paths = Path(sys.argv[1]), modules.paths_in(os.environ["weave_modules"])  # noqa: SIM112  # guest_init.sh sets it
    loaded: dict[str, bool] = {}
    for name in (*NEEDED, *(name for name in sorted(paths) if name.startswith("nft_"))):
        modules.load(paths, name, loaded)
    world = PolicyWorld()
    print("there are two hosts", flush=True)
    for family in ("ip", "ip6"):
        world.a.sh("nft", "delete", "table", family, "kube-proxy")
    world.a.sh("sysctl", "-qw", "net.ipv4.vs.conntrack=1")
    world.a.sh("ip", "link", "add", "kube-ipvs0", "type", "dummy")
    for endpoint in (TWO, FAR):
        address = SERVICES[endpoint].address
        world.a.sh("ip", "address", "add", f"{address}/32", "dev", "kube-ipvs0")
        world.a.run(lambda address=address, endpoint=endpoint: add_service(address, endpoint))
    client = world.containers[ONE]
    attempts = {
        "to a container": (client, *world.service(TWO), "tcp"),
        "to the outside": (client, *world.service(FAR), "tcp"),
        "to the outside without a service": (client, FAR, ENDPOINT_PORT, "tcp"),
        "from the outside": (world.far, ONE, ENDPOINT_PORT, "tcp"),
    }
    outside = EgressRule(True, "198.18.3.0/24", TCP, ENDPOINT_PORT, ENDPOINT_PORT)
    results: dict[str, object] = {"kept ports": kept_ports(world)}

    def record(name: str) -> None:
        results[name] = dict(zip(attempts, world.observed_sources(attempts.values()), strict=True))
        print(name, results[name], flush=True)

    record("no policy")
    world.enforce({ONE: (0, 9)}, rule(9, 2), outside={9: ()})
    record("closed")
    world.enforce({ONE: (0, 9)}, rule(9, 2), outside={9: (outside,)})
    record("open")
    world.enforce({ONE: (0, 9)}, rule(9, 2), outside={9: ()})
    world.a.sh("nft", "flush", "chain", "inet", "weave-policy", "leaving")
    record("judged before routing only")
    (out / "seen.json").write_text(json.dumps(results))
    world.remove()


if __name__ == "__main__":
    main()
