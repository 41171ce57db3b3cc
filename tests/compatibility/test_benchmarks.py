"""Every benchmark still runs, at its smallest size, and prints figures. The figures themselves are not judged."""

import os
import re
import subprocess
import sys
from pathlib import Path

import debian_package
import pytest
from architectures import native

from bench.size import SMALLEST_VARIABLE
from tests.support import debian_root, guest
from tests.support.privileges import why_unprivileged
from tests.support.released_builds import copy_released_package
from tests.support.releases import PREVIOUS
from tests.support.timeouts import EMULATION_TIMEOUT_S

ROOT = Path(__file__).parents[2]
PROGRAMS = sorted(path.stem for path in ROOT.glob("bench/*.py") if '"__main__"' in path.read_text("utf-8"))
IN_SUITE = re.findall(r"^from bench\.(\w+) import", (ROOT / "bench/run.py").read_text("utf-8"), re.MULTILINE)
"""These run as parts of `bench.run`."""
SUITE_TIMEOUT_S = 2 * EMULATION_TIMEOUT_S
"""`bench.run` takes nearly half an hour beside other tests."""
IN_GUEST, WITH_PACKAGES = "instruction_counts", "two_packages"
SIMULATED = ("ageing_network", "large_network")
ARGUMENTS = {
    "by_ipv6": ("1",),
    "large_network": ("33", "6 nats", "6 upgrade"),
    "many_agents": ("3",),
    "many_containers": ("20 40",),
    "start_up": ("1",),
}
"""The runs of the benchmarks that take their size from the command line."""
RUNS = [
    (name, args)
    for name in PROGRAMS
    if name not in (*IN_SUITE, IN_GUEST, WITH_PACKAGES)
    for args in ARGUMENTS.get(name, ("",))
]


def output_of(module: str, *args: str) -> str:
    result = subprocess.run(
        (sys.executable, "-m", module, *args),
        cwd=ROOT,
        env={**os.environ, SMALLEST_VARIABLE: "1"},
        capture_output=True,
        text=True,
        timeout=SUITE_TIMEOUT_S if module == "bench.run" else EMULATION_TIMEOUT_S,
    )
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout


@pytest.mark.parametrize(("name", "args"), RUNS)
def test_benchmark_prints_figures(name: str, args: str) -> None:
    if why_unprivileged() and name not in SIMULATED:
        pytest.skip(why_unprivileged())
    assert re.search(r"\d", output_of(f"bench.{name}", *args.split()))


def test_the_package_is_compared_with_that_of_the_previous_release(tmp_path: Path) -> None:
    if reason := debian_root.why_none():
        pytest.skip(reason)
    copy_released_package(PREVIOUS, tmp_path)
    (baseline,) = tmp_path.iterdir()
    package = debian_package.build(tmp_path, native())
    assert re.search(r"weave stop: \d", output_of(f"bench.{WITH_PACKAGES}", str(baseline), str(package)))


def test_instructions_are_counted_in_a_guest() -> None:
    if reason := debian_root.why_none() or ("" if guest.has_qemu() else "qemu-system-x86 is not installed"):
        pytest.skip(reason)
    assert re.search(r"weavenet, ESP +\d", output_of("tests.machines.encryption_benchmark", "debian12"))
