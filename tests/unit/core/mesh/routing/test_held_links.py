"""Tests after how long a held link is bypassed."""

import pytest

from core.mesh.routing.held_links import DIRECT_MS, LAST_MS, RELAY_MS, bypass_delay_ms
from core.mesh.routing.routing import Graph


@pytest.mark.parametrize(
    ("links", "me", "held", "is_responding", "delay_ms"),
    [
        pytest.param("ap bp as bs", "b", "p", True, RELAY_MS, id="relay with an alternative"),
        pytest.param("ap bp as bs", "a", "p", True, RELAY_MS + LAST_MS, id="its lowest neighbour"),
        pytest.param("ap bp", "b", "p", False, None, id="only relay"),
        pytest.param("ap bp as bs", "b", "ps", False, None, id="alternative that is held too"),
        pytest.param("ap bp ab", "b", "p", True, None, id="neighbour that relays nothing"),
        pytest.param("ap bp ab", "b", "p", False, DIRECT_MS, id="the same without probes"),
        pytest.param("ap ab", "a", "p", False, None, id="last link"),
    ],
)
def test_held_link_is_bypassed_only_if_another_route_exists(
    links: str, me: str, held: str, is_responding: bool, delay_ms: int | None
) -> None:
    graph = Graph.of("abps", (tuple(link) for link in links.split()))
    assert bypass_delay_ms(graph, (me, "p"), held, is_responding=is_responding) == delay_ms
