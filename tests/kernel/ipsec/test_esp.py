"""Tests ESP-encrypted VXLAN in a guest kernel, by checking the results of `esp_in_guest.py`.

The guest boots once for all tests in this file.
"""

import json
from pathlib import Path
from typing import Any

import pytest

from tests.support import guest

SKIP_REASON = guest.why_no_guest()
pytestmark = pytest.mark.skipif(bool(SKIP_REASON), reason=SKIP_REASON)
Results = dict[str, Any]
SENT_MIN = 200
"""The minimum number of datagrams during the key rotations for them to count as under load."""


@pytest.fixture(scope="module")
def results(tmp_path_factory: pytest.TempPathFactory) -> Results:
    out = tmp_path_factory.mktemp("guest")
    print(guest.run(Path(__file__).with_name("esp_in_guest.py"), out))
    parsed: Results = json.loads((out / "seen.json").read_text())
    return parsed


def test_without_esp_traffic_can_be_sniffed_and_injected(results: Results) -> None:
    """This is the control: the tests below show that ESP prevents both."""
    plain = results["plain"]
    assert plain["arrives"]
    assert plain["readable"]
    assert plain["plain"] > 0
    assert plain["injected_arrives"]


def test_esp_support_is_detected_by_probing_the_kernel(results: Results) -> None:
    assert "no ESP" not in results["why_no_esp"]
    assert (results["why_no_esp"] == "") == results["has_guard"]


def test_esp_policy_without_an_association_blocks_both_directions(results: Results) -> None:
    closed = results["closed"]
    assert not closed["arrives"]
    assert (closed["plain"], closed["esp"]) == (0, 0)
    assert not closed["injected_arrives"]
    assert closed["counted"] == ["XfrmOutNoStates"]


def test_frames_are_carried_in_esp_and_not_readable_on_the_wire(results: Results) -> None:
    encrypted = results["sealed"]
    assert encrypted["arrives"]
    assert not encrypted["readable"]
    assert encrypted["plain"] == 0
    assert encrypted["esp"] > 0
    assert all(encrypted["carried"]), "both ends must count the bytes"


def test_reconciling_esp_succeeds_and_is_idempotent(results: Results) -> None:
    assert all(line.endswith("Done") for line in results["sealed"]["done"])
    assert results["sealed"]["again"] == []


@pytest.mark.parametrize(
    ("attack", "counter"),
    [
        ("plain", "XfrmInTmplMismatch"),
        ("replayed", "XfrmInStateSeqError"),
        ("forged", "XfrmInStateProtoError"),
        ("foreign", "XfrmInNoStates"),
    ],
)
def test_plaintext_replayed_and_forged_packets_are_dropped_and_counted(
    results: Results, attack: str, counter: str
) -> None:
    outcome = results["attacks"][attack]
    assert not outcome["arrives"]
    # The overlay firewall may drop plaintext packets before they reach the IPsec policy.
    assert outcome["counted"] == [counter] or (attack == "plain" and results["has_guard"] and outcome["counted"] == [])


def test_packet_that_thousands_of_others_have_overtaken_is_accepted(results: Results) -> None:
    assert results["reordered"] == {"overtook": True, "arrives": True}


def test_rotations_alternate_between_both_ciphers_in_the_kernel(results: Results) -> None:
    assert results["has_chacha20"]
    assert results["rotation"]["algorithms"][:2] == [["rfc7539esp"] * 2, ["rfc4106"] * 2]


def test_keys_rotate_by_volume_under_load_without_loss_or_plaintext(results: Results) -> None:
    rotation = results["rotation"]
    assert rotation["failed"] == []
    assert rotation["removals_of_seals"] == [], "an ESP policy must be changed in place"
    assert rotation["sent"] >= SENT_MIN
    assert rotation["lost"] == 0
    assert rotation["plain"] == 0
    assert rotation["esp"] >= rotation["sent"]
    assert (rotation["associations"], rotation["policies"]) == (2, 2)


def test_flushing_either_the_firewall_or_ipsec_policies_leaks_no_plaintext(results: Results) -> None:
    if not results["has_guard"]:
        pytest.skip(f"nftables of kernel {results['kernel']} has no IPv4 tables: WEAVE_VM_KERNEL (guest.py) has")
    for name, damage in results["damage"].items():
        assert damage["plain"] == 0, name
        assert not damage["injected_arrives"], name
        assert damage["repaired"], name
        assert damage["repairs"], name
    assert not results["damage"]["policies"]["arrives"]


def test_esp_keeps_working_without_an_agent_and_the_next_one_rekeys(results: Results) -> None:
    restart = results["restart"]
    assert restart["arrives_without_agent"]
    assert restart["arrives_before_rekey"]
    assert sorted(restart["found"]) == [["", -1, False], ["", -1, True]]
    assert restart["failed"] == []
    assert restart["arrives"]


def test_frames_are_carried_in_esp_on_an_ipv6_underlay(results: Results) -> None:
    ipv6 = results["ipv6"]
    assert ipv6["has_esp"]
    assert (ipv6["failed"], ipv6["again"]) == ([], [])
    assert ipv6["arrives"]
    assert not ipv6["readable"]
    assert ipv6["plain"] == 0
    assert ipv6["esp"] > 0


def test_esp_key_is_never_installed_twice(results: Results) -> None:
    assert results["reused"] == ["Refused", "Refused"]


def test_reset_removes_all_xfrm_state_policies_and_nftables_tables(results: Results) -> None:
    assert results["left"] == [""] * 6
