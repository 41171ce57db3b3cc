"""Tests which `weave service` commands are refused."""

import pytest

from core.events import (
    Command,
    ServiceBind,
    ServiceRemove,
    ServiceSet,
)
from core.facts.keys import link_key
from core.facts.types import LinkRecord, put
from tests.unit.core.playbook import LOW, ME
from tests.unit.core.services.service_host import Host, delta_of, export


def test_an_import_cannot_have_the_name_of_a_container() -> None:
    host = Host()
    host.attach("ab" * 32, name="db")
    command = ServiceSet("db", "import", "", (), ("192.0.2.7:5432",))
    response = host.run_command(command)
    assert "db already resolves to container abababababab on " in response
    assert "choose another name" in response
    assert host.services() == ()


@pytest.mark.parametrize(
    ("command", "why"),
    [
        (export("a.b", "80"), "not a valid service name"),
        (export("web", "0"), "not a valid port"),
        (export("web", "80/sctp"), "not a valid port"),
        (export("web", "80", "a b"), "not a valid service target"),
        (export("web", "80", hosts=("nowhere",)), "no host is named 'nowhere'"),
        (export("web", "80/udp", check="tcp"), "cannot use a TCP health check"),
        (export("web", "80", check="../x"), "is not a valid check"),
        (ServiceSet("db", "import", "", (), ()), "needs 1 to 24 targets"),
        (ServiceSet("db", "import", "", (), ("db.example.com",)), "not a valid service target"),
        (ServiceBind("web", ("x",)), "there is no service 'web'"),
        (ServiceRemove("web"), "there is no service 'web'"),
    ],
)
def test_invalid_commands_are_refused_with_the_reason(command: Command, why: str) -> None:
    host = Host()
    response = host.run_command(command)
    assert response.startswith("no: ")
    assert why in response


def test_two_services_cannot_have_the_same_port_on_one_host() -> None:
    host = Host()
    assert host.run_command(export("web", "80")) == ""
    assert "is already used by service web" in host.run_command(export("other", "80", hosts=("all",)))
    assert host.run_command(export("other", "80/udp")) == ""


def test_service_that_would_create_a_forwarding_loop_is_rejected() -> None:
    link = LinkRecord("192.0.2.1:6783", True, True, "fastdp")
    host = Host(delta_of(LOW, put(link_key(ME), link)))
    assert host.run_command(export("gate", "15432", "db:5432")) == ""
    loop = ServiceSet("db", "import", "5432", (), ("192.0.2.1:15432",))
    assert "db would forward to itself (db -> gate -> db)" in host.run_command(loop)
    assert host.run_command(ServiceSet("db", "import", "5432", (), ("192.0.2.7:15432",))) == ""
