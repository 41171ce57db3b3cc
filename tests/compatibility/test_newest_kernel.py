"""Tests that the verifier of Debian unstable's kernel accepts every eBPF program, with a margin for later kernels."""

import json
import os
from pathlib import Path

import pytest

from tests.kernel.bpf import verifier_steps_in_guest
from tests.kernel.bpf.verifier_steps import BUDGET, program_names
from tests.support import debian_root, guest
from tests.support.download_cache import UnavailableError
from tests.support.feature_probes import kernel_version

UNTESTED = "NOTHING IS TESTED WITH THE NEWEST KERNEL"
WHY_NOT = debian_root.why_none() or ("" if os.uname().machine == "x86_64" else "the guest is for x86-64 only")
pytestmark = [
    pytest.mark.skipif(bool(WHY_NOT), reason=f"{UNTESTED}: {WHY_NOT}"),
    pytest.mark.skipif(not guest.has_qemu(), reason=f"{UNTESTED}: qemu-system-x86 is not installed"),
]


def test_every_ebpf_program_leaves_the_verifier_a_margin(tmp_path: Path) -> None:
    try:
        linux = guest.Qemu(debian_root.cloud_kernel("sid"))
    except UnavailableError as error:
        pytest.skip(f"{UNTESTED}: {error}")
    print(guest.run(Path(verifier_steps_in_guest.__file__), tmp_path, linux=linux))
    results = json.loads((tmp_path / "seen.json").read_text())
    assert kernel_version(results["kernel"]) >= (6, 18)
    assert list(results["programs"]) == program_names()
    assert {name: steps for name, steps in results["programs"].items() if steps >= BUDGET} == {}
