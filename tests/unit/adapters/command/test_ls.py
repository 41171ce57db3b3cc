"""Tests which hosts and containers `weave ls` selects, and that names from other hosts cannot forge its output."""

import json
from typing import Any

import pytest

from adapters.command.ls import ls
from adapters.shared.command_line import Failure
from tests.unit.adapters.command.fake_servers import FakeHost


def host(name: str, *containers: str) -> dict[str, Any]:
    listed = [{"ID": item, "Name": item, "Addresses": [], "DNSNames": []} for item in containers]
    empty = dict.fromkeys(("Via", "Address", "Transport", "Version"), "")
    return {"Name": name, "NickName": name, "State": "connected", "Encrypted": None, "Containers": listed, **empty}


def serve(fake_host: FakeHost, *hosts: dict[str, Any]) -> None:
    fake_host.agent.responses |= {"GET /hosts": hosts, "GET /troubles": []}


def test_matching_host_has_all_its_containers_and_others_only_the_matching_ones(fake_host: FakeHost) -> None:
    serve(fake_host, host("h1", "web", "cache"), host("h2", "db", "queue"), host("h3", "mail"))
    listed = json.loads(ls(["h1", "db", "--json"]))
    assert {item["Name"]: [container["Name"] for container in item["Containers"]] for item in listed} == {
        "h1": ["cache", "web"],
        "h2": ["db"],
    }


def test_search_without_a_match_fails(fake_host: FakeHost) -> None:
    serve(fake_host, host("h1", "web"))
    with pytest.raises(Failure, match="matches db or mail"):
        ls(["db", "mail"])


def test_control_characters_in_names_are_replaced_even_in_a_pipe(fake_host: FakeHost) -> None:
    serve(fake_host, host("h1\nh2", "web\x1b[2J"))
    assert ls([]) == "h1?h2 (connected)\n  web?[2J\n"


def test_project_includes_its_unattached_containers(fake_host: FakeHost) -> None:
    local = host("h1", "shop-web-1")
    local["Containers"][0]["Project"] = "shop"
    serve(fake_host, local)
    db = {
        "Id": "d",
        "Name": "/db",
        "State": {"Pid": 7},
        "Config": {"Labels": {"com.docker.compose.project": "shop", "com.docker.compose.config-hash": "1"}},
    }
    fake_host.docker.responses |= {"GET /containers/json": [db], "GET /containers/d/json": db}
    assert "db is not on the network" in ls(["shop"])
