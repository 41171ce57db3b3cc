"""Tests how many connections an upgraded agent must re-establish before the upgrade counts as complete."""

import pytest

from adapters.command.launch.upgrade import Running


@pytest.mark.parametrize(
    ("others", "established", "pending", "is_back"),
    [(31, 31, 0, True), (31, 30, 0, False), (99, 12, 0, True), (99, 11, 1, False), (99, 2, 0, False)],
)
def test_upgrade_needs_all_connections_in_a_small_network_and_enough_in_a_large_one(
    others, established, pending, is_back
) -> None:
    peers = dict.fromkeys(map(str, range(others)), "0.3.0")
    assert (
        Running("0.5.0", False, established, peers, pending).is_back(Running("0.3.0", False, others, peers)) == is_back
    )
