"""Tests ranked, overlapping ranges. `tests/laws/test_ring_laws.py` has their laws."""

from crdt.layers import Layer, Layers

LOWER, UPPER = Layer((0, 1, "ann"), (), "lower"), Layer((0, 2, "bob"), (), "upper")


def stacked() -> Layers[str]:
    layers: Layers[str] = Layers()
    layers.add(4, 6, UPPER)
    layers.add(0, 10, LOWER)
    return layers


def test_each_point_belongs_to_the_group_of_its_highest_layer() -> None:
    layers = stacked()
    assert [layers.at(point) for point in (-1, 3, 4, 6, 10)] == [(), (LOWER,), (UPPER, LOWER), (LOWER,), ()]
    assert layers.shares() == {"ann": 8, "bob": 2}
    assert list(layers.grouped("ann", 1, 8)) == [(1, 4, LOWER.rank), (6, 8, LOWER.rank)]


def test_removing_a_layer_reveals_the_one_below_it() -> None:
    layers = stacked()
    layers.remove(4, 6, UPPER)
    assert list(layers.between(0, 99)) == [(0, 10, LOWER.rank)]
    assert list(layers.groups()) == ["ann"]


def test_hidden_layer_does_not_split_the_run_above_it() -> None:
    layers: Layers[str] = Layers()
    layers.add(0, 10, UPPER)
    layers.add(4, 6, LOWER)
    assert list(layers.between(0, 10)) == [(0, 10, UPPER.rank)]
