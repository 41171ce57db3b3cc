"""Tests ESP-encrypted VXLAN in a guest kernel, by checking the results of `esp_in_guest.py`.

The guest boots once for all tests in this file.
"""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from tests.vm import guest

WHY_NOT = guest.why_no_guest()
pytestmark = pytest.mark.skipif(bool(WHY_NOT), reason=WHY_NOT)
Seen = dict[str, Any]
SENT_MIN = 200
"""The minimum number of datagrams during the key rotations for them to count as under load."""


@pytest.fixture(scope="module")
def seen(tmp_path_factory: pytest.TempPathFactory) -> Seen:
    out = tmp_path_factory.mktemp("guest")
    print(guest.run(Path(__file__).with_name("esp_in_guest.py"), out))
    answer: Seen = json.loads((out / "seen.json").read_text())
    return answer


def test_without_esp_traffic_can_be_sniffed_and_injected(seen: Seen) -> None:
    """This is the control: the tests below show that ESP prevents both."""
    plain = seen["plain"]
    assert plain["arrives"]
    assert plain["readable"]
    assert plain["plain"] > 0
    assert plain["injected_arrives"]


def test_esp_support_is_detected_by_probing_the_kernel(seen: Seen) -> None:
    assert "no ESP" not in seen["why_no_esp"]
    assert (seen["why_no_esp"] == "") == seen["has_guard"]


def test_esp_policy_without_an_association_blocks_both_directions(seen: Seen) -> None:
    closed = seen["closed"]
    assert not closed["arrives"]
    assert (closed["plain"], closed["esp"]) == (0, 0)
    assert not closed["injected_arrives"]
    assert closed["counted"] == ["XfrmOutNoStates"]


def test_frames_are_carried_in_esp_and_not_readable_on_the_wire(seen: Seen) -> None:
    sealed = seen["sealed"]
    assert sealed["arrives"]
    assert not sealed["readable"]
    assert sealed["plain"] == 0
    assert sealed["esp"] > 0
    assert all(sealed["carried"]), "both ends count"


def test_reconciling_esp_succeeds_and_is_idempotent(seen: Seen) -> None:
    assert all(line.endswith("Done") for line in seen["sealed"]["done"])
    assert seen["sealed"]["again"] == []


@pytest.mark.parametrize(
    ("attack", "counter"),
    [
        ("plain", "XfrmInTmplMismatch"),
        ("replayed", "XfrmInStateSeqError"),
        ("forged", "XfrmInStateProtoError"),
        ("foreign", "XfrmInNoStates"),
    ],
)
def test_plaintext_replayed_and_forged_packets_are_dropped_and_counted(seen: Seen, attack: str, counter: str) -> None:
    got = seen["attacks"][attack]
    assert not got["arrives"]
    # The overlay firewall may drop plaintext packets before they reach the IPsec policy.
    assert got["counted"] == [counter] or (attack == "plain" and seen["has_guard"] and got["counted"] == [])


def test_keys_rotate_by_volume_under_load_without_loss_or_plaintext(seen: Seen) -> None:
    rotation = seen["rotation"]
    assert rotation["failed"] == []
    assert rotation["removals_of_seals"] == [], "a seal is changed in place"
    assert rotation["sent"] >= SENT_MIN
    assert rotation["lost"] == 0
    assert rotation["plain"] == 0
    assert rotation["esp"] >= rotation["sent"]
    assert (rotation["associations"], rotation["policies"]) == (2, 2)


def test_flushing_either_the_firewall_or_ipsec_policies_leaks_no_plaintext(seen: Seen) -> None:
    if not seen["has_guard"]:
        pytest.skip(f"nftables of kernel {seen['kernel']} has no IPv4 tables: WEAVE_VM_KERNEL (guest.py) has")
    for name, damage in seen["damage"].items():
        assert damage["plain"] == 0, name
        assert not damage["injected_arrives"], name
        assert damage["repaired"], name
        assert damage["repairs"], name
    assert not seen["damage"]["policies"]["arrives"]


def test_esp_keeps_working_without_an_agent_and_the_next_one_rekeys(seen: Seen) -> None:
    restart = seen["restart"]
    assert restart["goes_on"]
    assert sorted(restart["found"]) == [["", -1, False], ["", -1, True]]
    assert restart["failed"] == []
    assert restart["arrives"]


def test_frames_are_carried_in_esp_on_an_ipv6_underlay(seen: Seen) -> None:
    ipv6 = seen["ipv6"]
    assert ipv6["has_esp"]
    assert (ipv6["failed"], ipv6["again"]) == ([], [])
    assert ipv6["arrives"]
    assert not ipv6["readable"]
    assert ipv6["plain"] == 0
    assert ipv6["esp"] > 0


def test_esp_key_is_never_installed_twice(seen: Seen) -> None:
    assert seen["reused"] == ["Refused", "Refused"]


def test_reset_removes_all_xfrm_state_policies_and_nftables_tables(seen: Seen) -> None:
    assert seen["left"] == [""] * 6
