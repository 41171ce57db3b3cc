"""A smoke test of two hosts, for use under another kernel or other library versions: `two_hosts.py DIRECTORY`.

It launches the hosts twice without a password and once with one, and tests connectivity between their containers. It
writes the results to DIRECTORY/seen.json, which the calling test checks.
"""

import json
import os
import sys
import time
from pathlib import Path

from adapters.tools.lab.file import parse
from adapters.tools.lab.hosts import Lab
from datapath.checks.redirected_marks import clears_redirected_marks
from tests.kernel.bpf.verifier_steps import verifier_steps
from tests.support.labs import consensus, lab_file

LAB = lab_file(f"wns{os.getpid()}", "AB", launch=consensus(2), containers=("A.a1", "B.b1"))
GUEST_TIMEOUT_S = 480.0
"""On a busy machine, two agents in a guest can take over three minutes to load their eBPF programs."""


def log(line: str) -> None:
    """Print and flush, because a guest that is silent for too long is assumed to hang."""
    print(f"{time.monotonic():.0f} s: {line}", flush=True)


def reaches(lab: Lab, address: str) -> bool:
    """Return whether the container on host A can ping an address before the deadline."""
    deadline = time.monotonic() + GUEST_TIMEOUT_S
    while time.monotonic() < deadline:
        if lab.run("A.a1", "ping", "-c1", "-W1", address).returncode == 0:
            return True
    return False


def run_checks(*, password: str = "") -> dict[str, object]:
    """Launch two hosts and return the results of the connectivity checks."""
    if password:
        os.environ["WEAVE_PASSWORD"] = password
    with Lab(parse(LAB), say=log, timeout_s=GUEST_TIMEOUT_S) as lab:
        lab.attach("A", "a1")
        address = lab.attach("B", "b1").partition("/")[0]
        results: dict[str, object] = {"reaches": reaches(lab, address)}
        results["connections"] = lab.run("A", "weave", "status", "connections").stdout
        log(f"connections: {results['connections']}")
        if not password:
            lab.run("A", "weave", "stop")
            log("stopped")
            lab.launch("A")
            results["reaches_again"] = reaches(lab, address)
    return results


def main() -> None:
    """Run the checks and write the results."""
    out = Path(sys.argv[1])
    results: dict[str, object] = {"kernel": os.uname().release}
    log(f"kernel {results['kernel']}")
    results["clears marks"] = clears_redirected_marks()
    results["plain"] = run_checks()
    results["password"] = run_checks(password="seldom heard, never written")
    # This comes last because it raises the locked-memory limit of this process and of all its later children.
    results["programs"] = verifier_steps()
    (out / "seen.json").write_text(json.dumps(results, indent=1))


if __name__ == "__main__":
    main()
