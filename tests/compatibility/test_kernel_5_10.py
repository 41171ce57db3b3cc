"""Tests the oldest supported kernel, 5.10, as Debian 11's User-Mode Linux: eBPF loading, two hosts and a relaunch.

This kernel has no IPv4 nftables support, so the password test also covers the fallback that blocks unencrypted VXLAN.
"""

import json
import os
from pathlib import Path
from typing import Any

import pytest

from tests.kernel.bpf.scripted_client import CLASHES
from tests.kernel.bpf.verifier_steps import BUDGET, program_names
from tests.support import debian_root, guest
from tests.support.download_cache import UnavailableError

SCRIPT = Path(__file__).with_name("two_hosts.py")
UNTESTED = "NOTHING IS TESTED WITH KERNEL 5.10"
WHY_NOT = debian_root.why_none() or ("" if os.uname().machine == "x86_64" else "User-Mode Linux is for x86-64 only")
pytestmark = pytest.mark.skipif(bool(WHY_NOT), reason=f"{UNTESTED}: {WHY_NOT}")
Results = dict[str, Any]


@pytest.fixture(scope="module")
def results(tmp_path_factory: pytest.TempPathFactory) -> Results:
    """Boot the guest once and return its results."""
    try:
        linux = debian_root.kernel("bullseye")
    except UnavailableError as error:
        pytest.skip(f"{UNTESTED}: {error}")
    out = tmp_path_factory.mktemp("guest")
    print(guest.run(SCRIPT, out, linux=linux))
    parsed: Results = json.loads((out / "seen.json").read_text())
    return parsed


def test_every_ebpf_program_loads_on_kernel_5_10(results: Results) -> None:
    assert results["kernel"].startswith("5.10.")
    assert list(results["programs"]) == program_names()


def test_every_ebpf_program_leaves_the_verifier_a_margin(results: Results) -> None:
    assert {name: steps for name, steps in results["programs"].items() if steps >= BUDGET} == {}


def test_fastdp_connects_two_hosts_before_and_after_a_relaunch(results: Results) -> None:
    assert "unencrypted fastdp" in results["plain"]["connections"]
    assert results["plain"]["reaches"]
    assert results["plain"]["reaches_again"]


def test_password_falls_back_to_the_encrypted_sleeve_and_traffic_flows(results: Results) -> None:
    assert "encrypted   sleeve" in results["password"]["connections"]
    assert results["password"]["reaches"]


def test_kernel_without_the_stable_updates_is_found_to_clear_marks(results: Results) -> None:
    assert results["clears marks"] is True


@pytest.mark.skipif(not guest.has_qemu(), reason="qemu-system-x86 is not installed")
def test_clashing_source_ports_are_moved(tmp_path: Path) -> None:
    """This needs Debian's current 5.10 kernel. Its User-Mode Linux is older, and clears the mark of a redirect."""
    try:
        linux = guest.Qemu(debian_root.cloud_kernel("bullseye"))
    except UnavailableError as error:
        pytest.skip(f"{UNTESTED}: {error}")
    print(guest.run(Path(__file__).with_name("port_clashes_in_guest.py"), tmp_path, linux=linux))
    assert json.loads((tmp_path / "seen.json").read_text()) == CLASHES
    assert json.loads((tmp_path / "clears-marks.json").read_text()) is False
