"""Tests which targets `weave forget` removes, and what it reports."""

import pytest

from core.events import Connect, Forget
from core.mesh.connections.forget_request import as_targets, unmatched_notes
from tests.unit.adapters.command.served_network import healthy_host
from tests.unit.core.playbook import HIGH, Playbook


@pytest.mark.parametrize(
    ("argument", "target"),
    [("10.0.0.2:6783", "10.0.0.2"), ("10.0.0.2", "10.0.0.2:6783"), ("[fd00::2]:6783", "fd00::2"), ("VPS", "vps")],
)
def test_another_spelling_selects_the_target(argument: str, target: str) -> None:
    assert as_targets([argument], [target, "10.0.0.3"], 6783) == (target,)


@pytest.mark.parametrize("argument", ["10.0.0.2:7000", "10.0.0.2:x", ""])
def test_another_address_selects_nothing(argument: str) -> None:
    assert as_targets([argument], ["10.0.0.2"], 6783) == (argument,)


def test_only_arguments_without_an_effect_are_reported() -> None:
    named, facts = {"10.0.0.2": HIGH}, Playbook().replica.facts
    assert unmatched_notes({"vps": HIGH}, named, facts).endswith("run: weave forget 10.0.0.2\n")
    assert unmatched_notes({"typo": None}, named, facts).startswith("typo: no such peer")
    assert unmatched_notes({"vps": HIGH, "10.0.0.2": HIGH}, named, facts) == ""
    assert unmatched_notes({"discovered": HIGH}, {}, facts) == ""


def test_forgetting_a_neighbour_by_its_nickname_names_the_target_that_remains() -> None:
    host = healthy_host()
    host.command(Connect(("192.0.2.2",), replace=False))
    assert host.command(Forget(("host2",))).endswith("run: weave forget 192.0.2.2\n")
    host.command(Forget(("192.0.2.2:6783",)))
    assert host.book.replica.mesh.dialler.named() == ()
