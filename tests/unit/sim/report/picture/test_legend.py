"""Tests the legend of a simulation timeline."""

from sim.report.picture.drawing import sheet_of
from sim.report.picture.legend import ROW, legend
from tests.unit.sim.stories import partition_log


def test_legend_has_only_the_symbols_of_the_time_range_that_is_shown() -> None:
    log = partition_log()
    whole, start = sheet_of(log), sheet_of(log, until_us=100_000)
    assert ">partitioned<" in legend(whole.model, whole.strips, 0, 1_000)[0]
    assert ">partitioned<" not in legend(start.model, start.strips, 0, 1_000)[0]


def test_entries_that_do_not_fit_the_width_go_to_further_rows() -> None:
    sheet = sheet_of(partition_log())
    (_, one_row), (text, many_rows) = (legend(sheet.model, sheet.strips, 0, width) for width in (10_000, 1))
    assert many_rows - one_row == ROW * (text.count("caption quiet") - 1) > 0
