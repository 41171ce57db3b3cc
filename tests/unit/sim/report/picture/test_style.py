"""Tests the CSS of a simulation timeline."""

import re

from sim.report.picture.drawing import svg_file
from tests.unit.sim.report.picture.pages import ALL_LOGS, LogFactory


@ALL_LOGS
def test_every_css_class_and_variable_in_the_svg_is_defined(make_log: LogFactory) -> None:
    text = svg_file(make_log())
    style = text.partition("<style>")[2].partition("</style>")[0]
    used = {name for names in re.findall(r'class="([^"]*)"', text) for name in names.split()}
    assert used <= set(re.findall(r"\.([a-z]+)", style))
    assert set(re.findall(r"var\((--\w+)\)", style)) <= set(re.findall(r"(--\w+):", style))
