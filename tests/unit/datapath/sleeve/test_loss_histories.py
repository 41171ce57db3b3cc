"""Tests which neighbours' loss is kept."""

from datapath.sleeve.loss_histories import DISCONNECTED_MAX, LossHistories


def test_only_the_oldest_former_neighbours_are_forgotten() -> None:
    histories = LossHistories()
    before = {str(number): histories.of(str(number)) for number in range(DISCONNECTED_MAX + 2)}
    histories.trim(neighbours=("0",))
    assert [peer for peer, loss in before.items() if histories.of(peer) is not loss] == ["1"]
