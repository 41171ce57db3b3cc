"""Tests two cloned machines with the same peer name: both report the conflict, and no command hangs."""

import json
import os

from adapters.tools.lab.hosts import peer_name
from tests.kernel.edge_world import World
from tests.support.labs import lab_file, quiet_lab
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.waiting import eventually_equal

pytestmark = NEEDS_PRIVILEGES
NAME = f"wncl{os.getpid()}"
TEXT = lab_file(
    NAME,
    {"A": {}, "B": {"peers": ["A"], "launch": ["--name", peer_name(NAME, "A")]}},
    launch=("--no-dns",),
    containers=("A.web", "B.web"),
)


def test_duplicate_peer_name_is_reported_and_fixed_by_renaming_one_host() -> None:
    with quiet_lab(TEXT) as lab:
        world = World(lab)
        for host, other in ("AB", "BA"):
            error = f"another host has this host's name {peer_name(NAME, 'A')}: {other} at {lab.address(other, host)}"
            eventually_equal(lambda host=host, error=error: error in world.weave(host, "status"), True)  # type: ignore[misc]
            assert error in world.weave(host, "status", "connections")
            refused = world.try_to(host, "weave", "attach", world.path(f"{host}.web"))
            assert (refused.returncode, refused.stdout) == (1, "")
            assert refused.stderr.startswith(error)
            assert "'weave set --name'" in refused.stderr
        advice = world.try_to("B", "weave", "doctor").stdout.partition("run this: ")[2].splitlines()[0]
        launched = world.try_to("B", "sh", "-c", advice.replace("sudo ", ""))
        assert "rmpeer" not in launched.stderr, "the old name belongs to a running host"
        assert launched.returncode == 0
        assert f"the peer name changes from {peer_name(NAME, 'A')} to" in launched.stderr
        addresses = {world.weave(host, "attach", world.path(f"{host}.web")) for host in "AB"}
        assert len(addresses) == 2, addresses
        for host in "AB":
            eventually_equal(
                lambda host=host: json.loads(world.weave(host, "report"))["Weavenet"]["Alarms"],  # type: ignore[misc]
                [],
            )
