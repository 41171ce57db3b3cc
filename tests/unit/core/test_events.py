"""Tests that the state machine handles every input that is declared. A missing handler would end the agent."""

from typing import get_args

from core.events import Command, Event
from tests.unit.core.playbook import Playbook


def test_every_event_and_every_command_has_a_handler() -> None:
    replica = Playbook().replica
    assert set(replica._list_event_handlers()) == set(get_args(Event))
    assert set(replica._list_command_handlers()) == set(get_args(Command))
