"""Tests how the migration runs external programs."""

import os
import sys
from pathlib import Path

import pytest

from adapters.shared.command_line import Failure
from adapters.shared.weave_net.programs import run


def test_input_is_passed_and_only_standard_output_is_returned() -> None:
    assert run("sh", "-c", "cat; echo warning >&2", stdin="rules\n") == "rules\n"


def test_failure_quotes_the_command_and_its_message() -> None:
    with pytest.raises(Failure, match=r"^sh -c 'echo no table >&2; exit 1': no table$"):
        run("sh", "-c", "echo no table >&2; exit 1")


def test_missing_program_is_named(tmp_path: Path) -> None:
    with pytest.raises(Failure, match=r"cannot run .*/nft: No such file"):
        run(str(tmp_path / "nft"))


def test_program_has_its_own_session_so_that_ctrl_c_does_not_interrupt_it() -> None:
    assert int(run(sys.executable, "-S", "-c", "import os; print(os.getsid(0))")) != os.getsid(0)
