"""Tests on which links a cluster's generated password leaves data unencrypted."""

import pytest

from core.mesh.connections.session import Session
from core.mesh.transports.allowed_transports import trusts
from core.types import HostPort, LinkId
from tests.unit.core.playbook import config


@pytest.mark.parametrize(
    ("generated", "by_old_password", "host", "is_trusted"),
    [
        pytest.param("new", False, "10.0.0.2", True, id="private"),
        pytest.param("new", False, "2001:db8:1::2", True, id="LAN prefix"),
        pytest.param("new", False, "203.0.113.2", False, id="public"),
        pytest.param("", False, "10.0.0.2", False, id="operator's password"),
        pytest.param("old", True, "10.0.0.2", True, id="before the change"),
        pytest.param("old", False, "10.0.0.2", False, id="after the change"),
    ],
)
def test_only_private_addresses_are_trusted(generated: str, by_old_password: bool, host: str, is_trusted: bool) -> None:
    settings = config(
        has_password=True,
        is_password_generated=generated == "new",
        is_old_password_generated=generated == "old",
        lan_prefixes=("2001:db8:1::/64",),
    )
    session = Session(LinkId(1), False, HostPort(host, 6783), None, 0, 0, 0, "session", True, by_old_password)
    assert trusts(settings, session) is is_trusted
