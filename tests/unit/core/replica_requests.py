"""Runs commands on a replica."""

from core.effects import Answer
from core.events import (
    CommandReceived,
)
from core.types import RequestId
from tests.unit.core.playbook import Playbook, of


def run_command(host: Playbook, number: int, command: object) -> list[Answer]:
    return of(host.happens(CommandReceived(RequestId(number), command)), Answer)  # type: ignore[arg-type]  # commands
