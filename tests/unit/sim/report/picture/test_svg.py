"""Tests the helpers that generate SVG elements and estimate the width of text."""

import pytest

from sim.report.picture.svg import BOLD, fitted, text_width, wrapped


def test_text_width_depends_on_glyphs_size_and_weight_and_limits_fitted_text() -> None:
    assert text_width("iii", 10) < text_width("mmm", 10) < text_width("mmm", 20)
    assert text_width("word", 10, is_bold=True) == pytest.approx(BOLD * text_width("word", 10))
    assert fitted("word", 10, text_width("word", 10)) == "word"
    assert fitted("word", 10, text_width("word", 10) - 1) == "w…"
    assert fitted("word", 10, 0) == "…"


def test_text_is_wrapped_at_spaces() -> None:
    rows = wrapped("one two three four five six", 10, 50)
    assert " ".join(rows) == "one two three four five six"
    assert all(text_width(row, 10) <= 50 for row in rows)
    assert len(rows) > 2
    assert wrapped("", 10, 50) == ()
    assert wrapped("incomprehensibilities", 10, 5) == ("incomprehensibilities",)
