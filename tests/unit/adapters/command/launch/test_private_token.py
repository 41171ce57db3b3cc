"""Tests the remark on a join command that names a private address."""

import json

import pytest

from adapters.command.launch.private_token import private_address_remark
from tests.unit.adapters.command.fake_servers import FakeHost


def link(name: str, address: str, *, is_outbound: bool = True, is_established: bool = True) -> dict:
    return {"Name": "::1", "NickName": name, "Address": address, "Outbound": is_outbound, "Established": is_established}


def remark(host: FakeHost, address: str, *links: dict, is_invitation: bool = False) -> str:
    host.agent.responses["GET /report"] = json.dumps({"Router": {"Peers": [{"Connections": [it]} for it in links]}})
    return private_address_remark(address, is_invitation=is_invitation)


VPS = link("vps", "203.0.113.5:6783")


@pytest.mark.parametrize("address", ["192.168.7.11", "100.64.0.7:7000", "[fd00::1]:6783"])
def test_private_address_gets_the_command_for_the_public_host(fake_host: FakeHost, address: str) -> None:
    assert remark(fake_host, address, VPS).endswith("for a host elsewhere, run 'weave token 203.0.113.5' to name vps")
    assert remark(fake_host, address, VPS, is_invitation=True).endswith("run 'weave invite 203.0.113.5' on vps")


def test_host_that_most_others_dial_is_preferred_to_a_punched_home(fake_host: FakeHost) -> None:
    server = link("vps", "[2001:db8::5]:7000")
    assert "[2001:db8::5]:7000" in remark(fake_host, "10.0.0.1", link("home2", "198.51.100.9:6783"), server, server)


@pytest.mark.parametrize(
    ("address", "only_link"),
    [
        ("198.51.100.1", VPS),
        ("home1", VPS),
        ("192.168.7.11", link("nas", "192.168.7.12:6783")),
        ("192.168.7.11", link("laptop", "203.0.113.5:40000", is_outbound=False)),
        ("192.168.7.11", link("vps", "203.0.113.5:6783", is_established=False)),
    ],
)
def test_there_is_no_remark_without_a_better_address(fake_host: FakeHost, address: str, only_link: dict) -> None:
    assert remark(fake_host, address, only_link) == ""
