"""Tests the table of `weave service ls`."""

import json
from dataclasses import replace

from adapters.agent.http.service_text import services_json, services_text
from core.services.status import EndpointStatus, ServiceStatus
from core.types import address_of
from tests.unit.adapters.agent.http.sample_hosts import snapshot
from tests.unit.core.playbook import HIGH, LOW, ME

ENDPOINTS = (
    EndpointStatus(address_of("10.32.0.7"), 80, ME, ""),
    EndpointStatus(address_of("fd00::8"), 80, LOW, "refused"),
)
WEB = ServiceStatus("web", "export", "tcp", 80, (ME,), (f"{'e3' * 32}:80",), "tcp", ENDPOINTS, "", 7)
DNS = ServiceStatus("dns", "import", "udp", 53, (), ("ns:53",), "none", (), "cannot resolve ns", 7)


def test_endpoints_and_problems_follow_their_service() -> None:
    assert services_text(replace(snapshot(), services=(DNS, WEB))).splitlines() == [
        "NAME  KIND    PORT    HOSTS  TARGETS",
        "dns   import  53/udp  all    ns:53",
        "  ! cannot resolve ns",
        "web   export  80/tcp  me     e3e3e3e3e3e3:80",
        "  masquerades its clients",
        "  10.32.0.7:80 at me: healthy",
        f"  [fd00::8]:80 at {LOW}: refused",
    ]


def test_name_selects_one_service_and_an_empty_table_has_no_heading() -> None:
    status = replace(snapshot(), services=(DNS, WEB))
    assert [service["Name"] for service in json.loads(services_json(status, "dns"))] == ["dns"]
    assert services_text(status, "mail") == ""


def test_host_is_shown_by_its_peer_name_if_its_nickname_is_ambiguous() -> None:
    status = snapshot()
    me = status.mesh.peers[0]
    status = replace(status, services=(WEB,), mesh=replace(status.mesh, peers=(me, replace(me, peer=HIGH))))
    assert f"10.32.0.7:80 at {ME}: healthy" in services_text(status)


def test_named_network_is_shown_below_the_unchanged_columns() -> None:
    status = replace(snapshot(), services=(replace(DNS, network="proxy"),))
    assert services_text(status).splitlines()[1:3] == ["dns   import  53/udp  all    ns:53", "  network proxy"]
    assert json.loads(services_json(status))[0]["Network"] == "proxy"


def test_kept_client_address_is_shown_only_for_such_an_export() -> None:
    status = replace(snapshot(), services=(replace(WEB, keeps_client_address=True), DNS))
    assert services_text(status).count("\n  keeps the client's address\n") == 1
    assert [entry.get("KeepClientAddress") for entry in json.loads(services_json(status))] == [True, None]
