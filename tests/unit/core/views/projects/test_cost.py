"""Tests the cost of judging a project by counting function calls, which do not depend on the machine's speed."""

import cProfile

from core.facts.keys import project_key
from core.facts.types import ProjectRecord, put
from core.views.projects.view import project_view
from tests.unit.core.views.history import past_of
from tests.unit.core.views.topology_map.facts import ANN, BOB, Hosts


def calls_to_judge(service_count: int) -> int:
    """Half of the services are missing, and the others are stopped or ready."""
    hosts = Hosts()
    placement = tuple(f"s{number} bob" for number in range(service_count))
    for peer, nickname in ((ANN, "ann"), (BOB, "bob")):
        hosts.publish(peer, put(project_key("shop"), ProjectRecord("0.1.0", nickname, ("ann=", "bob"), placement)))
    for number in range(0, service_count, 2):
        hosts.run(BOB, f"shop-s{number}-1", f"10.32.0.{number + 1}", state="stopped" if number % 4 else "ready")
    past = past_of(hosts)
    status = past.describe()
    with cProfile.Profile() as profile:
        project = project_view(status, past.context.facts).by_name["shop"]
    assert len(project.failures) == service_count * 3 // 4
    return sum(entry.callcount for entry in profile.getstats())


def test_judging_a_project_is_linear_in_its_services() -> None:
    assert calls_to_judge(120) <= 10 * calls_to_judge(12)
