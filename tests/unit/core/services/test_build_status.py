"""Tests the status of services and their endpoints."""

import random

from core.events import (
    ServiceSet,
)
from core.types import Instant, address_text
from core.views.past_status import Past
from core.views.why.evidence import LiveState
from core.views.why.explain import explain
from tests.unit.core.services.service_host import Host, export


def test_unhealthy_endpoint_is_reported_with_the_reason() -> None:
    host = Host()
    web = host.attach("web")
    host.run_command(export("web", "80"))
    host.run_command(ServiceSet("db", "import", "5432", (), ("192.0.2.7:5432", "192.0.2.8:5432")))
    imported, exported = host.services()
    refused = "connection refused"
    assert [(address_text(endpoint.address), endpoint.problem) for endpoint in exported.endpoints] == [(web, refused)]
    assert [endpoint.problem for endpoint in imported.endpoints] == [
        f"192.0.2.7:5432: {refused}; 192.0.2.8:5432: {refused}"
    ]
    assert "no healthy endpoint for web:80" in exported.problem
    assert exported.answering == 0


def test_why_shows_what_only_the_running_agent_knows() -> None:
    host = Host()
    host.attach("web")
    host.ports_in_use = (("tcp", 80),)
    host.run_command(export("site", "80", "web"))
    replica, store = host.book.replica, host.book.replica.store
    past = Past(replica.config, [store.delta_for(origin, 0) for origin in store.origins()], 0, random.Random(1))
    steps = explain("site", past, (), agent=LiveState(snapshot=replica.snapshot(Instant(0, 0)))).steps
    assert steps[0].text.startswith("another process on this host is listening on port 80/tcp")
    assert steps[-1].text.endswith("is not healthy: connection refused")
