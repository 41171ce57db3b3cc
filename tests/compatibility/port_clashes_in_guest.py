"""Plays the scripts of source port clashes under another kernel: `port_clashes_in_guest.py DIRECTORY`.

It writes the result of each script to DIRECTORY/seen.json, and that of the probe for cleared marks beside it.
"""

import contextlib
import json
import sys
from pathlib import Path

from datapath.checks.redirected_marks import clears_redirected_marks
from tests.kernel.bpf.scripted_client import CLASHES, ScriptedClient


def main() -> None:
    (Path(sys.argv[1]) / "clears-marks.json").write_text(json.dumps(clears_redirected_marks()))
    results = {}
    with contextlib.ExitStack() as stack:
        client = ScriptedClient(stack)
        for script in CLASHES:
            client.forget_connections()
            results[script] = client.play(script)
    (Path(sys.argv[1]) / "seen.json").write_text(json.dumps(results))


if __name__ == "__main__":
    main()
