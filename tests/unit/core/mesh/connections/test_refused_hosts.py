"""Tests that a host without a password gives neither strangers nor former members any influence."""

from core.facts.keys import home_key
from core.facts.types import HomeRecord, gone, put
from core.mesh.connections.plaintext_rule import PlaintextRule
from tests.unit.core.contexts import context_of, introduce, link_to, publish
from tests.unit.core.frames import DatapathHost
from tests.unit.core.playbook import LOW, ME

PUBLIC = "203.0.113.2"


def test_refused_stranger_does_not_make_requests_fail() -> None:
    host = DatapathHost()
    host.accept(1, host=PUBLIC)
    assert host.replica.mesh.sessions.terminations == 1
    assert host.replica._context.rejection == ""


def test_address_of_a_host_that_has_left_is_not_accepted() -> None:
    """The provider may have assigned it to another customer."""
    context = context_of(has_password=True, accepts_none=True)
    introduce(context, LOW)
    publish(context, LOW, put(home_key(), HomeRecord("10.32.0.0/12", "ring")))
    publish(context, ME, link_to(LOW, f"{PUBLIC}:6783"))
    rule = PlaintextRule(context)
    assert rule.accepts(PUBLIC, is_dialled=False)
    publish(context, LOW, gone(home_key(), HomeRecord))
    assert not rule.accepts(PUBLIC, is_dialled=False)
    assert not rule.is_insider(PUBLIC)
