"""Tests how the outcome of a step in a detached process reaches the user."""

import os
import signal

import pytest

from adapters.command.launch.detached import run_detached
from adapters.shared.command_line import Failure


def test_step_outlasts_a_hangup_and_its_messages_are_copied(capsys: pytest.CaptureFixture[str]) -> None:
    def step() -> None:
        os.kill(os.getpid(), signal.SIGHUP)
        print("replaced")

    run_detached(step)
    assert capsys.readouterr().err == "replaced\n"


def test_failure_of_the_step_is_raised_in_the_command() -> None:
    def step() -> None:
        raise Failure("it did not start")

    with pytest.raises(Failure, match="it did not start"):
        run_detached(step)
