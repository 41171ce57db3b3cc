"""Tests the warnings about a service whose DNS name is also a container's."""

import pytest

from core.events import (
    NameAdd,
    ServiceSet,
)
from tests.unit.core.services.service_host import Host, export


def test_dns_name_that_shadows_an_imported_service_causes_a_warning() -> None:
    host = Host()
    host.run_command(ServiceSet("db", "import", "", (), ("192.0.2.7:5432",)))
    response = host.run_command(NameAdd("", "db.weave.local", ("10.32.0.9",)))
    assert "instead of the service db" in response
    (service,) = host.services()
    assert "db resolves to an address registered with 'weave dns-add' on " in service.problem
    response = host.run_command(ServiceSet("db", "import", "", (), ("192.0.2.8:5432",)))
    assert response.splitlines()[-1].startswith("db resolves to"), "the existing service can still be changed"


@pytest.mark.parametrize(
    ("target", "warns"),
    [("web", False), ("c1", False), ("10.32.0.1", False), ("web.weave.local", False), ("c2", True)],
)
def test_export_warns_if_its_name_resolves_to_a_container_that_is_not_a_target(target: str, warns: bool) -> None:
    host = Host()
    assert host.attach("c1", name="web") == "10.32.0.1"
    host.attach("c2")
    response = host.run_command(export("web", "80", f"{target}:80"))
    assert ("web resolves to container c1 on " in response) == warns
    assert bool(response) == warns
