"""Tests that the real mesh VPN Nebula stays on the underlay while it carries the overlay."""

import json
import os
import re
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.kernel.agents.transport_lab import reaches
from tests.kernel.edge_world import World
from tests.support import debian_root
from tests.support.download_cache import UnavailableError
from tests.support.labs import lab_file, quiet_lab
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.waiting import eventually

pytestmark = [pytest.mark.nightly("further third-party programs"), NEEDS_PRIVILEGES]
PORT = 4242
VPN = {"A": "100.64.0.1", "B": "100.64.0.2"}
OVERLAY = {"A": "10.32.0.1", "B": "10.32.0.2"}
ANY = [{"port": "any", "proto": "any", "host": "any"}]


def configuration(world: World, host: str, other: str, directory: Path) -> str:
    """Like Tailscale, each end knows all addresses of the other, and prefers a private one."""
    settings = {
        "pki": {"ca": f"{directory}/ca.crt", "cert": f"{directory}/{host}.crt", "key": f"{directory}/{host}.key"},
        "static_host_map": {VPN[other]: [f"{world.lab.address(other, host)}:{PORT}", f"{OVERLAY[other]}:{PORT}"]},
        "listen": {"host": "0.0.0.0", "port": PORT},
        "tun": {"dev": "nebula0", "mtu": 1280},
        "preferred_ranges": ["10.0.0.0/8"],
        "firewall": {"outbound": ANY, "inbound": ANY},
    }
    return json.dumps(settings)


@pytest.fixture
def world(tmp_path: Path) -> Iterator[World]:
    """Two hosts without agents that Nebula connects. A rate limit bounds any loop."""
    try:
        programs = debian_root.nebula()
    except UnavailableError as error:
        pytest.skip(f"Nebula is not tested: {error}")
    subprocess.run((programs / "nebula-cert", "ca", "-name", "test"), cwd=tmp_path, check=True)
    with quiet_lab(lab_file(f"wnne{os.getpid()}", "AB", launch=None)) as lab, ExitStack() as stack:
        world = World(lab)
        for host, other in ("AB", "BA"):
            sign = (programs / "nebula-cert", "sign", "-name", host, "-ip", f"{VPN[host]}/24")
            subprocess.run(sign, cwd=tmp_path, check=True)
            (tmp_path / f"{host}.yml").write_text(configuration(world, host, other, tmp_path))
            command = lab.command(host, str(programs / "nebula"), "-config", f"{tmp_path}/{host}.yml")
            log = stack.enter_context((tmp_path / f"{host}.log").open("w"))
            stack.callback(stack.enter_context(subprocess.Popen(command, stdout=log, stderr=log)).terminate)
        eventually(lambda: reaches(lab, "A", VPN["B"]), "the VPN")
        for host in VPN:
            world.run(host, "sh", "-c", "tc qdisc replace dev nebula0 root tbf rate 4mbit burst 64k latency 100ms")
        yield world


def test_nebula_does_not_move_its_tunnel_onto_the_overlay(world: World, tmp_path: Path) -> None:
    def has_dropped() -> bool:
        world.try_to("A", "ping", "-q", "-i", "0.002", "-c", "1000", "-w", "10", VPN["B"])
        rules = world.run("A", "nft", "list", "table", "inet", "weave-edge")
        return re.search(r"packets [1-9].*mesh VPN", rules) is not None

    for number, (host, peers) in enumerate((("A", ()), ("B", (VPN["A"],))), 1):
        world.weave(host, "launch", "--name", f"7e:00:00:00:00:0{number}", "--docker-api=", *peers)
        world.weave(host, "expose", f"{OVERLAY[host]}/12")
    eventually(lambda: reaches(world.lab, "A", OVERLAY["B"]), "the overlay")
    # Nebula tries its preferred addresses after every thousand packets.
    eventually(has_dropped, "an attempt of Nebula to use the overlay")
    eventually(lambda: reaches(world.lab, "A", OVERLAY["B"]), "the overlay")
    assert not any('newAddr="10.' in (tmp_path / f"{host}.log").read_text() for host in VPN)
