"""Sample statuses for tests of the reported problems."""

from dataclasses import replace

from core.health.problems import Problem
from core.mesh.status import ConnectionStatus
from core.types import Instant
from core.views.status import Status
from tests.unit.core.playbook import HIGH, Playbook


def status_with(*statuses: ConnectionStatus) -> Status:
    host = Playbook()
    host.start()
    status = host.replica.describe(Instant(host.now_ms, 0))
    return replace(status, mesh=replace(status.mesh, connections=statuses))


def failed(reason: str, code: Problem, port: int = 6783) -> ConnectionStatus:
    return ConnectionStatus(f"10.0.0.5:{port}", port < 32768, "failed", None, "", reason, (), None, code=code)


def link(transport: str, why: str, *codes: Problem) -> ConnectionStatus:
    state, attributes = "established" if transport else "pending", (("mtu", 1300), ("name", transport))
    return ConnectionStatus("10.0.0.5:6783", True, state, HIGH, "host2", "", attributes, None, why, path_codes=codes)
