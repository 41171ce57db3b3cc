"""Tests the command line, the limits and the priority with which the sleeve process starts."""

import os
from pathlib import Path

from datapath.sleeve.__main__ import NICENESS
from tests.kernel.sleeve.worker_world import TAP, SleeveHost
from tests.support.feature_probes import has_autogroups
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = NEEDS_PRIVILEGES


def test_sleeve_process_has_no_secret_in_its_cmdline_and_dumps_no_core(
    encrypted: tuple[SleeveHost, SleeveHost],
) -> None:
    pid, directory = encrypted[0].sleeve.pid, str(encrypted[0].directory)
    argv = Path(f"/proc/{pid}/cmdline").read_text().split("\0")
    assert argv[1:] == ["-P", "-m", "datapath.sleeve", TAP, "", "6783", directory, ""]
    assert "Max core file size        0                    0" in Path(f"/proc/{pid}/limits").read_text()


def test_cpu_priority_is_raised_for_the_sleeve_process_but_not_the_agent(
    encrypted: tuple[SleeveHost, SleeveHost],
) -> None:
    pid = encrypted[0].sleeve.pid
    assert pid is not None
    assert os.getpriority(os.PRIO_PROCESS, pid) == NICENESS
    assert os.getpriority(os.PRIO_PROCESS, 0) > NICENESS
    assert os.getsid(pid) == pid
    if has_autogroups():
        assert Path(f"/proc/{pid}/autogroup").read_text().split()[-1] == str(NICENESS)
