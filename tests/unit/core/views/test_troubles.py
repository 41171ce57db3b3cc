"""Which states of links are troubles, and which of these are alarms."""

from __future__ import annotations

from dataclasses import replace

import pytest

from core.diagnostic import LOOK, WRONG
from core.mesh.status import OURSELF, ConnectionStatus
from core.naming.status import ServerStatus
from core.types import Instant
from core.views.status import Status
from core.views.troubles import alarms, troubles
from tests.unit.core.playbook import HIGH, Playbook


def status_with(*lines: ConnectionStatus) -> Status:
    book = Playbook()
    book.start()
    status = book.replica.describe(Instant(book.now_ms, 0))
    return replace(status, mesh=replace(status.mesh, connections=lines))


def failed(reason: str, port: int = 6783) -> ConnectionStatus:
    return ConnectionStatus(f"10.0.0.5:{port}", port == 6783, "failed", None, "", reason, (), None)


def link(transport: str, why: str) -> ConnectionStatus:
    state, attributes = "established" if transport else "pending", (("mtu", 1300), ("name", transport))
    return ConnectionStatus("10.0.0.5:6783", True, state, HIGH, "host2", "", attributes, None, why)


@pytest.mark.parametrize(
    "lines",
    [
        [failed(f"{OURSELF}, will not retry")],
        [link("fastdp", "")],
        [link("sleeve", "fastdp: switched off here")],
        [failed("its password is another one", 40000), link("fastdp", "")],
    ],
)
def test_what_is_intended_or_mended_is_no_trouble(lines: list[ConnectionStatus]) -> None:
    assert troubles(status_with(*lines)) == ()


@pytest.mark.parametrize(
    ("lines", "verdict", "words"),
    [
        ([failed("dial tcp 10.0.0.5: no route to host")], LOOK, "6783: no route to host; if that host answers pings"),
        ([failed("its password is another one", port) for port in (40000, 40001)], LOOK, "the same password"),
        ([link("sleeve", "fastdp: no VXLAN arrives")], LOOK, "slower sleeve, with MTU 1300 (fastdp: no VXLAN arrives)"),
        ([link("", "fastdp: no answer to probes yet")], LOOK, "do not pass"),
        ([link("", "fastdp: no VXLAN arrives; sleeve: nothing arrives")], WRONG, "do not pass"),
    ],
)
def test_a_trouble_is_named_once_and_is_an_alarm_if_wrong(
    lines: list[ConnectionStatus], verdict: str, words: str
) -> None:
    status = status_with(*lines)
    (found,) = troubles(replace(status, alarms=alarms(status)))
    assert found.verdict == verdict
    assert words in f"{found.result}; {found.advice}"
    assert alarms(status) == ((found.result,) if verdict == WRONG else ())


@pytest.mark.parametrize("has_failed", [False, True])
def test_the_name_server_is_an_alarm_only_if_its_process_fails(has_failed: bool) -> None:
    status = replace(status_with(), server=ServerStatus((), (), "why", has_failed))
    assert [one.result for one in troubles(status)] == ["name server: why"]
    assert bool(alarms(status)) == has_failed
