"""Tests the policy commands that arrive before a host has caught up with its peers."""

from core.effects import Answer, Ok, Refusal
from core.events import CommandReceived, DialFailed, PolicySet, RequestCancelled
from core.registers.waiting_commands import WAITING_MAX
from tests.unit.core.playbook import Playbook, config, of
from tests.unit.core.policy.policy_host import policy

TARGET = "10.0.0.9:6783"


def test_only_the_commands_that_still_wait_run_once_the_host_knows_that_it_is_alone() -> None:
    host = Playbook(config(targets=(TARGET,)))
    host.start()
    effects = []
    for number in range(1, WAITING_MAX + 2):
        effects += host.happens(
            CommandReceived(number, PolicySet((policy(f"p{number}", {"podSelector": {}}),), "anna"))
        )
    (refused,) = of(effects, Answer)
    assert (refused.request, type(refused.reply)) == (WAITING_MAX + 1, Refusal)
    assert not host.replica.policy.registry.known

    host.happens(RequestCancelled(1))
    answers = of(host.happens(DialFailed(TARGET, "connection timed out")), Answer)
    assert answers == [Answer(number, Ok("")) for number in range(2, WAITING_MAX + 1)]
    assert len(host.replica.policy.registry.known) == WAITING_MAX - 1
