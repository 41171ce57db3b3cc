"""Tests the search for the shell's variables that a project uses."""

import pytest

from adapters.tools.compose.transfer.shell_variables import _bisect


@pytest.mark.parametrize("used", [[], ["LANG"], ["USER"], ["TAG", "TERM"], ["LANG", "PORT", "TAG", "TERM", "USER"]])
def test_exactly_the_variables_without_which_the_project_changes_are_found(used: list[str]) -> None:
    assert _bisect(["LANG", "PORT", "TAG", "TERM", "USER"], lambda unset: any(name in used for name in unset)) == used
