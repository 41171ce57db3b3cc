"""Only the agent may load pyroute2: the import takes about 0.3 s and 13 MB."""

import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).parents[2]


def test_the_sleeve_worker_does_not_load_pyroute2() -> None:
    """The import rules keep the other programs away from `datapath`, but the sleeve is a part of it."""
    code = "import sys, datapath.sleeve.__main__, datapath.sleeve.worker; sys.exit('pyroute2' in sys.modules)"
    subprocess.run((sys.executable, "-c", code), cwd=ROOT, check=True)
