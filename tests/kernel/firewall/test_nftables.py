"""Tests that a failed write of an nftables table raises an alarm."""

import os
import shutil
from pathlib import Path

from datapath.firewall import agent_ports
from tests.kernel.edge_world import World
from tests.support.labs import lab_file, quiet_lab
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.waiting import eventually

pytestmark = NEEDS_PRIVILEGES
FAILING_NFT = """#!/bin/sh
if [ -e "$0.fails" ]; then echo "Error: Could not process rule: Cannot allocate memory" >&2; exit 1; fi
exec {nft} "$@"
"""


def test_failed_nftables_write_raises_an_alarm_until_it_succeeds(tmp_path: Path) -> None:
    nft, fails = tmp_path / "nft", tmp_path / "nft.fails"
    nft.write_text(FAILING_NFT.format(nft=shutil.which("nft")))
    nft.chmod(0o755)
    fails.touch()
    with quiet_lab(lab_file(f"wnft{os.getpid()}", "A", launch=None)) as lab:
        world = World(lab)
        world.run("A", "sh", "-c", f"PATH={tmp_path}:$PATH weave launch --dns-listen-address= --docker-api=")

        def alarms() -> str:
            return world.weave("A", "report", "-f", "{{json .Weavenet.Alarms}}")

        eventually(lambda: "agent-ports: nft: Error: Could not process rule: Cannot allocate memory" in alarms())
        assert (
            "load the modules"
            not in world.try_to("A", "env", f"PATH={tmp_path}:{os.environ['PATH']}", "weave", "doctor").stdout
        )
        fails.unlink()
        eventually(lambda: "nft" not in alarms())
        world.run("A", "nft", "list", "table", "inet", agent_ports.TABLE)
