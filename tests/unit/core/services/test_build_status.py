"""Tests the status of services and their endpoints."""

from __future__ import annotations

from core.events import (
    ServiceSet,
)
from core.types import address_text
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
