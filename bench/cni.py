"""Measures how long CNI ADD takes with weavenet's plugin, compared with the reference plugin `bridge`.

    python -m bench.cni    # as root

The two plugins are run alternately, as a container runtime would run them, with a new network namespace for each call.
The measurement is made on an empty host, and again after adding 100 containers. It is skipped if the Debian package
`containernetworking-plugins`, which contains `bridge`, is not installed.
"""

import itertools
import json
import os
import platform
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Mapping
from pathlib import Path

from adapters.agent.runtimes.cni.install import BINARY_DIRECTORY, PLUGIN
from adapters.tools.lab.file import parse
from adapters.tools.lab.hosts import Lab
from bench.size import sized
from core.attach.gratuitous_arp import BACKOFF_MS

REFERENCE = Path("/usr/lib/cni/bridge")
ROUNDS = sized(25, smallest=1)
CROWD = sized(100, smallest=2)
"""Number of containers that are added before the second measurement."""
SETTLE_S = BACKOFF_MS[-1] / 1000 + 2
"""Long enough for the repeated announcements of the new containers' addresses to finish."""
LAB = """
[lab]
name = "bench-cni"
[[host]]
name = "A"
launch = ["--ipalloc-init", "consensus=1", "--no-dns"]
"""


def cni_figures() -> dict[str, float]:
    """Run the benchmark and return the results, which are empty if the reference plugin is missing."""
    if not REFERENCE.exists():
        print(f"{REFERENCE} is missing, so CNI is not measured: install containernetworking-plugins", flush=True)
        return {}
    figures = dict[str, float]()
    with tempfile.TemporaryDirectory() as directory, Lab(parse(LAB), text=LAB, say=lambda _: None) as lab:
        ours = {"type": PLUGIN}
        ranges = {"type": "host-local", "dataDir": directory, "ranges": [[{"subnet": "10.244.0.0/16"}]]}
        theirs = {
            "type": "bridge",
            "bridge": "cni0",
            "isGateway": True,
            "ipam": ranges | {"routes": [{"dst": "0.0.0.0/0"}]},
        }
        sandboxes = _sandboxes(lab)
        # Warm up: the first call also assigns the host an address and creates the bridge.
        for config in (ours, theirs):
            _add_ms(lab, config, *next(sandboxes))
        for name, crowd in (("", 0), ("_in_crowd", CROWD)):
            for _ in range(crowd):
                _add_ms(lab, ours, *next(sandboxes))
            time.sleep(SETTLE_S if crowd else 0)
            pairs = [[_add_ms(lab, config, *next(sandboxes)) for config in (ours, theirs)] for _ in range(ROUNDS)]
            figures[f"cni_add{name}_ms"] = statistics.median(pair[0] for pair in pairs)
            figures[f"cni_add{name}_ratio"] = statistics.median(pair[0] / pair[1] for pair in pairs)
    return figures


def cni_lines(agent: Mapping[str, float]) -> Iterator[str]:
    """Format the results as lines of text."""
    for name, where in (("", "on an empty host"), ("_in_crowd", f"with {CROWD} containers")):
        if f"cni_add{name}_ms" in agent:
            spent, ratio = agent[f"cni_add{name}_ms"], agent[f"cni_add{name}_ratio"]
            yield f"CNI ADD {where}: {spent:.0f} ms (target ≤ 40), {ratio:.2f}× the bridge plugin (≤ 1)"


def _sandboxes(lab: Lab) -> Iterator[tuple[str, str]]:
    """Create network namespaces, as a runtime does before it calls a plugin. Yield each container ID and path."""
    for number in itertools.count():
        lab.add_container("A", f"c{number}")
        yield f"c{number}", str(lab.namespace("A", f"c{number}").path)


def _add_ms(lab: Lab, config: Mapping[str, object], container: str, netns: str) -> float:
    own = BINARY_DIRECTORY / f"{PLUGIN}-{platform.machine()}"
    program = own if config["type"] == PLUGIN else REFERENCE
    variables = {"CNI_COMMAND": "ADD", "CNI_CONTAINERID": container, "CNI_NETNS": netns, "CNI_IFNAME": "eth0"}
    text = json.dumps({"cniVersion": "1.0.0", "name": "bench", **config})
    environment = {**lab.environment("A"), **variables, "CNI_PATH": str(REFERENCE.parent)}
    begin = time.perf_counter()
    done = subprocess.run(
        lab.command("A", str(program)), input=text, env=environment, capture_output=True, text=True, check=False
    )
    spent = time.perf_counter() - begin
    assert done.returncode == 0, done.stdout
    return spent * 1000


if __name__ == "__main__":
    if os.geteuid():
        sys.exit("bench.cni: network namespaces need root")
    print("\n".join(cni_lines(cni_figures())))
