"""Tests which ends of a veth pair follow the network's MTU."""

import pytest

from core.kernel.pair_mtus import PairMtus, following


@pytest.mark.parametrize(
    ("present", "desired", "expected"),
    [
        pytest.param(PairMtus(1376, 1376, (1376,)), 1400, PairMtus(1400, 1400, (1400,)), id="the agent's MTU"),
        pytest.param(PairMtus(1376, 1300, (1376, 1300)), 1280, PairMtus(1280, 1280, (1280,)), id="interrupted change"),
        pytest.param(PairMtus(1376, 1200, (1376,)), 1400, PairMtus(1400, 1200, (1376,)), id="runtime's smaller MTU"),
        pytest.param(PairMtus(1376, 1350, (1376,)), 1300, PairMtus(1350, 1350, (1376,)), id="runtime's larger MTU"),
        pytest.param(PairMtus(1376, 9000, (1376,)), 1376, PairMtus(1376, 9000, (1376,)), id="host end is not raised"),
    ],
)
def test_container_end_follows_unless_its_runtime_has_set_it(
    present: PairMtus, desired: int, expected: PairMtus
) -> None:
    assert following(present, desired) == expected
