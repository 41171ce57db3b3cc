"""Tests what `weave compose-up` says about the defaults that a gateway bridge in use lacks."""

import pytest

from adapters.shared.command_line import Failure
from adapters.shared.docker.gateway_bridge import HOST_BINDING, ICC, IPV6
from adapters.tools.compose.gateway import notes

LOST = {HOST_BINDING: "127.0.0.1", IPV6: "true"}


def test_opened_ports_are_refused() -> None:
    with pytest.raises(Failure, match=r"ports of db only on 127\.0\.0\.1"):
        list(notes(LOST, LOST, ["db"]))


def test_other_defaults_are_only_noted() -> None:
    ipv6, icc = notes({**LOST, ICC: "false"}, LOST, [])
    assert "IPv6" in ipv6
    assert "enable_icc=false" in icc
