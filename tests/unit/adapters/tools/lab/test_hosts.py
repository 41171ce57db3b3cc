"""Tests the addresses and peer names of a lab's hosts."""

import pytest

from adapters.tools.lab.file import LabError, parse
from adapters.tools.lab.hosts import Lab, peer_name
from tests.unit.adapters.tools.lab.line_lab import LINE


def test_a_host_dials_its_peers_on_the_link_between_them() -> None:
    lab = Lab(parse(LINE))
    assert lab.address("A", "B") == "198.18.0.1"
    assert lab.address("B", "A") == "198.18.0.2"
    assert lab.address("C", "B") == "198.18.0.5"
    assert lab.launch_command("A")[-4:] == ("--no-dns", "--port", "7000", "198.18.0.2")
    assert lab.launch_command("B")[-1] == "--no-dns"


def test_hosts_without_a_link_have_no_address_for_each_other() -> None:
    with pytest.raises(LabError, match="no link A – C"):
        Lab(parse(LINE)).address("A", "C")


def test_peer_names_are_stable_unicast_and_differ() -> None:
    assert peer_name("line", "A") == peer_name("line", "A")
    assert peer_name("line", "A") != peer_name("line", "B")
    assert int(peer_name("line", "A")[:2], 16) & 0b11 == 0b10
