"""Tests which imports the agent omits. That changes the whole interpreter, so it runs in its own process."""

import subprocess
import sys
from pathlib import Path

PROGRAM = """
import sys
from adapters.agent.wiring import libraries
libraries.omit_unused_parts()
import adapters.agent.subcommands.agent
import colorsys
lazy import wave
print(*sys.modules)
"""


def test_unused_parts_are_omitted_and_other_imports_keep_their_meaning() -> None:
    modules = set(subprocess.check_output((sys.executable, "-c", PROGRAM), cwd=Path(__file__).parents[5]).split())
    assert modules >= {b"aiohttp.web", b"pyroute2.iproute", b"colorsys"}
    assert not modules & {b"aiohttp.client", b"pyroute2.ndb", b"wave"}
