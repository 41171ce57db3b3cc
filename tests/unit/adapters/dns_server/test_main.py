"""Tests the settings of the DNS server's process."""

import socket
import subprocess
import sys

from adapters.shared.options.dns import ServerOptions
from tests.support.timeouts import UNIT_TIMEOUT_S
from tests.unit.adapters.dns_server.server import ROOT

PROGRAM = """
import weakref
from adapters.dns_server.__main__ import main
class Cycle:
    def __init__(self):
        self.itself = self
main()
old = Cycle()
is_alive = weakref.ref(old)
kept = [[] for _ in range(200_000)]
del old
kept += [[] for _ in range(1_500_000)]
assert not is_alive()
"""


def test_reference_cycles_are_collected_even_if_they_have_lived_long() -> None:
    agent, child_end = socket.socketpair()
    agent.close()
    with child_end:
        command = (sys.executable, "-c", PROGRAM, ServerOptions().to_text())
        subprocess.run(command, stdin=child_end.fileno(), cwd=ROOT, check=True, timeout=UNIT_TIMEOUT_S)
