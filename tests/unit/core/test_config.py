"""Tests the settings that are derived from a host's configuration."""

import pytest

from core.types import subnet_of
from tests.unit.core.playbook import config


@pytest.mark.parametrize(
    ("settings", "dials"),
    [({}, True), ({"has_password": False}, False), ({"accepts_none": True}, False), ({"discovery": False}, False)],
)
def test_shared_subnets_are_dialled_only_with_discovery_and_a_mandatory_password(
    settings: dict[str, bool], dials: bool
) -> None:
    assert config(**{"has_password": True, **settings}).dials_shared_subnets == dials


def test_host_without_an_ip_range_has_no_default_subnet() -> None:
    narrow = (subnet_of("10.32.0.0/26"),)
    assert config(default_subnet=narrow).subnets == narrow
    assert config(default_subnet=narrow, universe=None).subnets == ()
