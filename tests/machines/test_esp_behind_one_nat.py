"""Tests that two hosts behind one NAT do not take the server's IPsec policy from each other.

It checks the results of `shared_nat_in_guest.py`. As in `test_esp_with_agents.py`, the guest is QEMU.
"""

import json
from pathlib import Path
from typing import Any

import pytest

from tests.support import debian_root, guest

WHY_NOT = debian_root.why_none() or ("" if guest.has_qemu() else "qemu-system-x86 is not installed")
pytestmark = [pytest.mark.skipif(bool(WHY_NOT), reason=WHY_NOT), pytest.mark.parametrize("restarted", ["A", "V"])]
Results = dict[str, Any]
SENT_MIN = 50


@pytest.fixture(scope="module")
def results(tmp_path_factory: pytest.TempPathFactory) -> Results:
    out = tmp_path_factory.mktemp("guest")
    qemu = guest.Qemu(debian_root.cloud_kernel("bookworm"), guest.WITH_AES, counts_instructions=True)
    print(guest.run(Path(__file__).with_name("shared_nat_in_guest.py"), out, linux=qemu))
    parsed: Results = json.loads((out / "seen.json").read_text())
    return parsed


def test_first_host_stays_on_esp_and_loses_no_ping(results: Results, restarted: str) -> None:
    assert results[restarted]["transports"] == {"A": "fastdp", "B": "sleeve"}
    assert results[restarted]["sent"] >= SENT_MIN
    assert results[restarted]["lost"] == 0


def test_server_keeps_one_association_for_each_host_and_direction(results: Results, restarted: str) -> None:
    assert results[restarted]["associations"] == 4
