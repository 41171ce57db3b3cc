"""A replica with a password and a host key, on which tests run the commands of the network lock."""

from __future__ import annotations

from core.effects import Answer, Ok
from core.events import Command, CommandReceived
from core.protocol.credentials import Credentials
from core.types import RequestId
from tests.unit.core.playbook import Playbook, config, of


class KeyedHost(Playbook):
    def __init__(self, **settings: object) -> None:
        super().__init__(config(**{"has_password": True, "credentials": Credentials("own-key"), **settings}))
        self.start()

    def command(self, command: Command) -> str:
        """Run a command, and return its response."""
        (answer,) = of(self.happens(CommandReceived(RequestId(1), command)), Answer)
        return answer.reply.text if isinstance(answer.reply, Ok) else f"no: {answer.reply.why}"
