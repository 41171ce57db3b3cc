"""Counts the verifier's steps under another kernel: `verifier_steps_in_guest.py DIRECTORY`.

It writes the kernel's release and the counts to DIRECTORY/seen.json, which the calling test checks.
"""

import json
import os
import sys
from pathlib import Path

from tests.kernel.bpf.verifier_steps import verifier_steps

if __name__ == "__main__":
    results = {"kernel": os.uname().release, "programs": verifier_steps()}
    print(results, flush=True)
    (Path(sys.argv[1]) / "seen.json").write_text(json.dumps(results))
