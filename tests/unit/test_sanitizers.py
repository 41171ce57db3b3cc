"""Tests the userspace C code under AddressSanitizer and UndefinedBehaviorSanitizer, built against a C library.

The tests of the CNI binary and the sleeve's library run again, in a pytest process that loads this file as a plugin.
"""

import ctypes
import os
import platform
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from datapath.sleeve import ordinary_frames
from tests.support.marks import NEEDS_PRIVILEGES

ROOT = Path(__file__).parents[2]
CNI_SOURCE = ROOT / "adapters/agent/runtimes/cni/binary/weave-net.c"
GCC = ("gcc", "-O1", "-g", "-fsanitize=address,undefined", "-fno-sanitize-recover=all", "-fno-strict-aliasing")
MAIN = """
const char *__asan_default_options(void) { return "abort_on_error=1"; }
const char *__ubsan_default_options(void) { return "abort_on_error=1"; }
int main(int count, char **words) { begin((long *)words - 1); }
"""
"""The programs' entry point expects the initial process stack, on which `argc` directly precedes `argv`."""
pytestmark = [
    pytest.mark.system,
    pytest.mark.skipif(shutil.which("gcc") is None, reason="THE C CODE IS NOT SANITIZED: there is no gcc"),
]


def test_sleeve_library_passes_its_tests_under_asan_and_ubsan(tmp_path: Path) -> None:
    library = tmp_path / "library"
    subprocess.run(
        (*GCC, "-shared", "-fPIC", "-o", library, ROOT / "datapath/sleeve/native/ordinary_frames.c"), check=True
    )
    runtime = subprocess.check_output(("gcc", "-print-file-name=libasan.so"), text=True).strip()
    env = {"LD_PRELOAD": runtime, "ASAN_OPTIONS": "detect_leaks=0"}
    run_again("datapath/sleeve/test_ordinary_frames.py", "aegis or plain", library, env)


@pytest.mark.parametrize("machine", ["x86_64", "aarch64"])
def test_the_shipped_library_has_a_stack_protector(machine: str) -> None:
    assert b"__stack_chk_fail" in (ROOT / f"datapath/sleeve/native/ordinary_frames-{machine}").read_bytes()


def test_cni_binary_handles_truncated_and_oversized_input_under_asan_and_ubsan(tmp_path: Path) -> None:
    program = build_sanitized(CNI_SOURCE, tmp_path / f"weave-net-{platform.machine()}")
    run_again("adapters/agent/runtimes/cni/test_binary.py", "version or forwarded or netavark", program, {})
    document, buffer_size = b'{"\\"": [], "cniVersion" : "1.0.0"}', 240 * 1024
    # The input is padded to end exactly at the end of the buffer, so that any overread is detected.
    for data in (*(document[:size].rjust(buffer_size) for size in range(len(document))), bytes(buffer_size + 1)):
        result = subprocess.run(program, input=data, env={"CNI_COMMAND": "VERSION"}, capture_output=True)
        assert (result.returncode, result.stderr) == (len(data) > buffer_size, b"")
    for name in ("CNI_ARGS", "WEAVE_RUNTIME_DIR"):
        result = subprocess.run(program, input=b"", env={"CNI_COMMAND": "ADD", name: "x" * 20_000}, capture_output=True)
        assert b"too long" in result.stdout, result.stderr


@NEEDS_PRIVILEGES
def test_shim_runs_commands_and_handles_long_paths_under_asan_and_ubsan(tmp_path: Path) -> None:
    program = build_sanitized(ROOT / "adapters/shared/docker/shim/shim.c", tmp_path / "shim")
    script = """
        "$0" echo attached &
        ip link add ethwe type veth peer name other; ip link set other up; ip link set ethwe up
        ip route add 224.0.0.0/4 dev ethwe; wait
        PATH="$1" "$0" echo found
        for name in "" / /nothing "$(printf %05000d 0)"; do "$0" "$name"; echo $?; done
    """
    path = ":".join(("", *("x" * size for size in range(4080, 4100)), "/bin"))
    result = subprocess.run(("unshare", "-n", "sh", "-c", script, program, path), capture_output=True, timeout=300)
    assert result.stdout.split() == [b"attached", b"found", *[b"1"] * 4], result.stderr


def build_sanitized(source: Path, program: Path) -> Path:
    """Build a freestanding program with sanitizers and libc, renaming the symbols that would clash with libc's."""
    text = source.read_text().replace("_start", "unused_start") + MAIN
    own = ("-Dmemset=own_memset", "-Dmemcpy=own_memcpy")
    subprocess.run((*GCC, *own, "-no-pie", "-o", program, "-xc", "-"), input=text, text=True, check=True)
    return program


def run_again(file: str, selection: str, sanitized: Path, env: dict[str, str]) -> None:
    """Run selected tests from a file against a sanitized build."""
    here = Path(__file__)
    # Disable ASLR: GCC 12's sanitizer fails intermittently on kernels with high ASLR entropy.
    command = ("setarch", "-R", sys.executable, "-m", "pytest", "-s", "-p", __name__, "-p", "no:cacheprovider")
    env = {**os.environ, **env, "SANITIZED": str(sanitized), "PYTHONPATH": str(here.parents[2])}
    subprocess.run((*command, "-k", selection, here.parent / file), env=env, check=True)


def pytest_runtest_setup(item: pytest.Function) -> None:
    """Replace the shipped binary with the sanitized build. This hook runs when the file is loaded as a plugin."""
    sanitized = Path(os.environ["SANITIZED"])
    if sanitized.name == "library":
        ordinary_frames.load = lambda: ctypes.CDLL(sanitized)
    else:
        assert item.module.BINARY_DIRECTORY.is_dir()
        item.module.BINARY_DIRECTORY = sanitized.parent
