"""Tests that unencrypted VXLAN is still dropped with `esp4_offload`, by checking `offload_in_guest.py`'s results."""

import json
from pathlib import Path
from typing import Any

import pytest

from tests.support import guest

SKIP_REASON = guest.why_no_guest()
pytestmark = pytest.mark.skipif(bool(SKIP_REASON), reason=SKIP_REASON)
Results = dict[str, Any]


@pytest.fixture(scope="module")
def results(tmp_path_factory: pytest.TempPathFactory) -> Results:
    out = tmp_path_factory.mktemp("guest")
    print(guest.run(Path(__file__).with_name("offload_in_guest.py"), out))
    parsed: Results = json.loads((out / "seen.json").read_text())
    return parsed


def test_without_encryption_gro_coalesces_and_delivers_the_unencrypted_segments(results: Results) -> None:
    """This is the control: GRO and the overlay would accept these frames."""
    assert results["unencrypted"] == {"coalesced": True, "arrived": [True, True]}


def test_decrypted_segments_are_coalesced_before_the_firewall(results: Results) -> None:
    assert results["esp esp"] == {"coalesced": True, "arrived": [True, True]}


def test_unencrypted_segment_is_never_coalesced_with_a_decrypted_one(results: Results) -> None:
    assert results["esp plain"] == {"coalesced": False, "arrived": [True, False]}
    assert results["plain esp"] == {"coalesced": False, "arrived": [False, True]}


def test_coalesced_unencrypted_segments_are_dropped(results: Results) -> None:
    assert results["plain plain"] == {"coalesced": True, "arrived": [False, False]}


def test_module_drops_the_containers_own_esp_as_the_manual_warns(results: Results) -> None:
    """GRO looks for the inner packet's association on the host, finds none, and forgets that of the outer packet."""
    assert results["container ESP"] == {"without": True, "with": False}
