"""Tests that a service without a healthy endpoint advises attaching a container only if none is attached."""

from __future__ import annotations

import pytest

from core.events import EndpointsChecked, ServiceSet
from core.types import Instant
from tests.unit.adapters.command.served_network import healthy_host


@pytest.mark.parametrize(
    ("target", "advice"),
    [
        ("web:80", "it is attached on host1, but has not passed its health check"),
        ("WEB.weave.local:80", "it is attached on host1, "),
        ("db:80", "it is attached on host3, "),
        ("db.weave.local:80", "it is attached on host3, "),
        ("10.32.0.30:80", "it is attached on host3, "),
        ("10.32.0.31:80", "attach a container"),
        ("other:80", "attach a container"),
    ],
)
def test_advice_depends_on_whether_the_target_is_attached_on_any_host(target: str, advice: str) -> None:
    host = healthy_host()
    host.command(ServiceSet("shop", "export", "8080", (), (target,)))
    host.happens(EndpointsChecked((), ()))
    (service,) = host.book.replica.describe(Instant(host.book.now_ms, 0)).services
    assert service.problem.startswith(f"no healthy endpoint for {target}: {advice}")
