"""Tests that the views of a service agree when its host, or the host of an endpoint, is lost."""

from dataclasses import replace

import pytest

from adapters.agent.http.service_text import bound_services_text, services_text
from core.facts.keys import endpoint_key, home_key, service_key
from core.facts.types import EndpointRecord, HomeRecord, ServiceRecord, gone, put
from core.types import PeerName, address_of
from core.views.problem_list import list_problems
from core.views.why.explain import explain
from tests.unit.core.views.topology_map.facts import ANN, BOB, CAT, Hosts

GAME = ServiceRecord("game", 1, "export", "udp", 27015, (CAT,), ("10.32.0.7:80",), (), "none", 7)
MOVE = "weave service export game 27015/udp --to 10.32.0.7:80 --masquerade"


def without_cat(service: ServiceRecord, *endpoints: tuple[PeerName, str]) -> Hosts:
    hosts = Hosts()
    hosts.expose(ANN, "10.32.0.1/24")
    hosts.publish(ANN, put(service_key(service.name), service))
    for peer, text in endpoints:
        target, address = service.targets[0], address_of(text)
        record = EndpointRecord(service.name, target, address, 24, 80, 8)
        hosts.publish(peer, put(endpoint_key(service.name, target, address, 80), record))
    hosts.unlink(BOB, CAT)
    return hosts


def views(hosts: Hosts) -> list[str]:
    """Return the texts of `weave service ls`, `weave why`, the problems and the web UI."""
    status = hosts.past().describe()
    return [
        services_text(status),
        "\n".join(step.text for step in explain("game", hosts.past(), ()).steps),
        "\n".join(problem.text for problem in list_problems(status)),
        "{trouble} {advice}".format_map(hosts.snapshot()["services"]["game"]),
    ]


def test_endpoint_on_an_unreachable_host_is_not_healthy() -> None:
    hosts = without_cat(replace(GAME, hosts=(ANN,)), (CAT, "10.32.0.7"))
    assert "10.32.0.7:80 at cat: its host is unreachable" in views(hosts)[0]
    for text in views(hosts):
        assert "no healthy endpoint for 10.32.0.7:80: it is on a host that is unreachable (cat)" in text
    hosts.link(BOB, CAT, "sleeve")
    (service,) = hosts.past().services()
    assert (service.answering, service.problem) == (1, "")


@pytest.mark.parametrize("dead_address", ["10.32.0.7", "10.32.0.8"])
def test_dead_endpoint_hides_no_live_one_even_if_that_is_not_ready(dead_address: str) -> None:
    hosts = without_cat(replace(GAME, hosts=()), (BOB, "10.32.0.7"), (CAT, dead_address))
    hosts.run(BOB, "games-server-1", "10.32.0.7", state="starting")
    (service,) = hosts.past().services()
    assert [endpoint.peer for endpoint in service.endpoints if not endpoint.problem] == [BOB]
    assert service.problem == ""


@pytest.mark.parametrize("state", ["is unreachable", "has left"])
def test_export_on_a_lost_host_comes_with_the_command_that_moves_it(state: str) -> None:
    hosts = without_cat(GAME, (BOB, "10.32.0.7"))
    hosts.run(BOB, "games-server-1", "10.32.0.7")
    if state == "has left":
        hosts.publish(CAT, gone(home_key(), HomeRecord))
    for text in views(hosts):
        assert f"it is bound to a host that {state}" in text
        assert f"run '{MOVE}' on the new host" in text
    assert explain("game", hosts.past(), ()).headline.endswith("no reachable host serves the port")
    problems = hosts.snapshot()["problems"].values()
    assert [(it["kind"], it["level"]) for it in problems if it["projects"] == ("games",)] == [("service", "warning")]


def test_advice_keeps_the_other_hosts_and_a_whole_container_id() -> None:
    target = f"{'3f' * 32}:80"
    for text in views(without_cat(replace(GAME, hosts=(BOB, CAT), targets=(target,)))):
        assert f"--to {target} --on bob --masquerade'" in text


def test_route_to_a_dead_import_names_the_import() -> None:
    hosts = without_cat(replace(GAME, hosts=(ANN,), targets=("nas:80",), network="proxy"))
    hosts.publish(ANN, put(service_key("nas"), replace(GAME, name="nas", kind="import", network="proxy")))
    route, imported = hosts.past().services()
    assert route.problem.endswith("the import nas has none; see 'weave why nas'")
    assert imported.problem == "it is bound to a host that is unreachable (cat)"


@pytest.mark.parametrize(
    ("bound_to", "command"),
    [
        ((ANN,), MOVE),
        ((ANN, CAT), MOVE),
        ((ANN, BOB), MOVE.replace("--masq", "--on bob --masq")),
        ((BOB,), None),
        ((), None),
    ],
)
def test_reset_names_the_services_of_this_host(bound_to: tuple[str, ...], command: str | None) -> None:
    text = bound_services_text(without_cat(replace(GAME, hosts=bound_to)).past().describe())
    assert (text.split("'")[1] if text else None) == command


def test_host_that_was_reset_serves_nothing_while_its_link_is_still_held() -> None:
    hosts = without_cat(replace(GAME, hosts=(BOB,)), (ANN, "10.32.0.7"))
    hosts.publish(BOB, gone(home_key(), HomeRecord))
    assert hosts.past().services()[0].problem.endswith("(bob), so no host serves it")
