"""Tests that the DNS server is sent the members of a name only if its response depends on the client."""

import pytest

from adapters.agent.dns.process import encode_effect
from adapters.shared.dns.control import unpacker
from core.dns.answer_types import HostAnswer, NameAnswers
from core.effects import ServeNames
from core.types import address_of


@pytest.mark.parametrize("project", ["", "shop"])
def test_members_are_sent_for_a_name_in_a_compose_project(project: str) -> None:
    host = HostAnswer("db.weave.local.", address_of("10.32.0.2"), 1, 0, project=project)
    messages = unpacker()
    messages.feed(b"".join(encode_effect(ServeNames((NameAnswers(host.name, (host,)),), False))))
    ((_key, _hosts, _services, _texts, _aliased, members, *_),) = next(it[1] for it in messages if it[0] == "names")
    assert [project in member for member in members] == [True] * bool(project)
