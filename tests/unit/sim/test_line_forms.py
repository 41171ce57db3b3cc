"""Tests that the forms of lines reject impossible patterns, and accept what hosts really show."""

from pathlib import Path

import pytest

from sim import load
from sim.actions import Attach, Split
from sim.checks.expectations import lines_of
from sim.line_forms import can_match, forms_of
from sim.mistakes import expectation_mistakes
from tests.unit.sim.watched import A, B, SimulatedNetwork

FORMS = forms_of(("a", "b"), ("web", "db"))


@pytest.mark.parametrize(
    ("part", "impossible", "possible"),
    [
        ("answers", "attach web", "attach web..."),
        ("connections", "b established", "b established..."),
        ("connections", "b connected ...", "... failed ..."),
        ("connections", "home ...", "10.0.0.2:6783 ..."),
        ("held", "web 10.32.0.1", "web 10.32.0.1/24"),
        ("interfaces", "web up", "web ... up"),
        ("names", "db.weave.local ...", "db.weave.local...."),
        ("names", "...db.weave.local", "……db.weave.local…"),
        ("owners", "b unreachable", "b ... unreachable"),
        ("pending", "web", "web ..."),
        ("reaches", "web -> job...", "web -> d..."),
        ("state", "awaiting", "awaiting..."),
        ("stranded", "web", "web ..."),
        ("terminations", "none", "0"),
    ],
)
def test_pattern_must_fit_a_whole_line(part: str, impossible: str, possible: str) -> None:
    assert not can_match(impossible, FORMS[part])
    assert can_match(possible, FORMS[part])


def test_lines_of_a_running_network_have_their_form() -> None:
    network = SimulatedNetwork()
    for action in (Attach(A, "web"), Attach(B, "db"), Split((B,))):
        network.perform(action)
        network.wait(20_000)
        for part, form in FORMS.items():
            lines = lines_of(network.simulation, network.world.hosts[B], part)
            assert [line for line in lines if not can_match(line, form)] == []


def test_stored_scenarios_cause_no_warning() -> None:
    paths = sorted((Path(__file__).parents[2] / "sim").glob("*/*.json"))
    assert paths
    assert [(path.name, text) for path in paths for text in expectation_mistakes(load(path.read_text("utf-8")))] == []
