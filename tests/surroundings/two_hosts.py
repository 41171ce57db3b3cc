"""A smoke test of two hosts, for use under another kernel or other library versions: `two_hosts.py FOLDER`.

It launches the hosts twice without a password and once with one, and tests connectivity between their containers. It
writes the results to FOLDER/seen.json, which the calling test checks.
"""

from __future__ import annotations

import contextlib
import json
import os
import sys
import time
from pathlib import Path

from adapters.command.lab import hosts as lab_hosts
from adapters.command.lab.file import parse
from adapters.command.lab.hosts import Lab
from datapath.bpf.programs import Programs
from tests.support.labs import consensus, lab_file

LAB = lab_file(f"wns{os.getpid()}", "AB", launch=consensus(2), containers=("A.a1", "B.b1"))
PATIENCE_S = 240.0
"""A guest beside busy processes is some twenty times slower than this machine."""


def say(line: str) -> None:
    """Print at once: a guest that is silent for long is taken for one that hangs."""
    print(f"{time.monotonic():.0f} s: {line}", flush=True)


def reaches(lab: Lab, address: str) -> bool:
    """Say whether the container of A gets answers from an address before long."""
    deadline = time.monotonic() + PATIENCE_S
    while time.monotonic() < deadline:
        if lab.run("A.a1", "ping", "-c1", "-W1", address).returncode == 0:
            return True
    return False


def programs() -> list[str]:
    """Load every eBPF program; return their names."""
    with contextlib.closing(Programs(None)) as loaded:
        loaded.load_receiver()
        return sorted(loaded.fds)


def see(*, password: str = "") -> dict[str, object]:
    """Make two hosts, and return what was seen there."""
    if password:
        os.environ["WEAVE_PASSWORD"] = password
    with Lab(parse(LAB), say=say) as lab:
        lab.attach("A", "a1")
        address = lab.attach("B", "b1").partition("/")[0]
        seen: dict[str, object] = {"reaches": reaches(lab, address)}
        seen["connections"] = lab.run("A", "weave", "status", "connections").stdout
        say(f"connections: {seen['connections']}")
        if not password:
            lab.run("A", "weave", "stop")
            say("stopped")
            lab.launch("A")
            seen["reaches_again"] = reaches(lab, address)
    return seen


def main() -> None:
    """Write down what was seen."""
    out = Path(sys.argv[1])
    lab_hosts.LAUNCH_TIMEOUT_S = lab_hosts.ATTACH_TIMEOUT_S = PATIENCE_S
    seen: dict[str, object] = {"kernel": os.uname().release}
    say(f"kernel {seen['kernel']}")
    seen["plain"] = see()
    seen["password"] = see(password="seldom heard, never written")
    # Last: it raises this process's limit of locked memory, and with it that of all that it starts.
    seen["programs"] = programs()
    (out / "seen.json").write_text(json.dumps(seen, indent=1))


if __name__ == "__main__":
    main()
