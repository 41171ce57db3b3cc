"""Tests the headers of the sleeve's datagrams."""

from datapath.sleeve.datagram import Run, runs


def test_only_consecutive_headers_are_grouped_into_one_run() -> None:
    step = 1 << 48
    assert list(runs([5, 5 + step, 5 + 2 * step], [9, 10, 11])) == [Run(5, 9, 3)]
    assert [run.length for run in runs([5, 5 + step, 5 + 2 * step, 5 + 3 * step], [9, 11, 10, 12])] == [1, 1, 1, 1]
    assert [run.length for run in runs([5, 5 + 2 * step, 5 + step, 5 + 3 * step], [9, 10, 11, 12])] == [1, 1, 1, 1]
