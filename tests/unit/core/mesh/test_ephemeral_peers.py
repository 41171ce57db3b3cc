"""Tests which peers count as ephemeral."""

import pytest

from core.facts.keys import ephemeral_key
from core.facts.types import EphemeralRecord, put
from core.mesh.ephemeral_peers import is_ephemeral, timeout_of
from tests.unit.core.contexts import context_of, introduce, publish
from tests.unit.core.playbook import HIGH, LOW


@pytest.mark.parametrize(
    ("version", "published_ms", "timeout_ms"),
    [
        pytest.param("2", 600, 600, id="current"),
        pytest.param("1", 600, 0, id="downgraded"),
        pytest.param("2", -1, 0, id="invalid"),
    ],
)
def test_peer_is_ephemeral_only_while_it_runs_the_version_that_wrote_its_timeout(
    version: str, published_ms: int, timeout_ms: int
) -> None:
    context = context_of()
    introduce(context, LOW, HIGH, version=version)
    publish(context, LOW, put(ephemeral_key(), EphemeralRecord(published_ms, "2")))
    assert timeout_of(context.facts, LOW) == timeout_ms
    assert [is_ephemeral(context.facts, peer) for peer in (LOW, HIGH)] == [timeout_ms > 0, False]
