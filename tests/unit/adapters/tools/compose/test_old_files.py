"""Tests which override files count as a manual placement, and are therefore dropped from `COMPOSE_FILE`."""

import pytest

from adapters.tools.compose.config import Fields
from adapters.tools.compose.old_files import is_manual_placement

NOT_HERE = {"scale": "0"}


def test_file_that_only_keeps_services_off_this_host_is_a_placement() -> None:
    assert is_manual_placement({"services": {"db": NOT_HERE, "web": NOT_HERE | {"network_mode": "none"}}})


@pytest.mark.parametrize(
    "document",
    [
        pytest.param({"services": {"db": NOT_HERE, "web": {"volumes": ["/srv:/srv"]}}}, id="of another service"),
        pytest.param({"services": {"db": NOT_HERE | {"image": "postgres"}}}, id="of the same service"),
        pytest.param({"services": {"db": NOT_HERE}, "volumes": {"data": None}}, id="outside the services"),
    ],
)
def test_file_with_any_other_setting_is_kept(document: Fields) -> None:
    assert not is_manual_placement(document)
