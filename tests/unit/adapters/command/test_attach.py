"""Tests the argument parsing of `weave attach`, and its check for addresses that overlap the host's routes."""

import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from adapters.command.attach import attach, detach, expose, hide, in_order
from adapters.command.common import UsageError
from adapters.shared.command_line import Failure
from adapters.shared.host_network import overlap
from tests.unit.adapters.command.fake_servers import FakeHost

ROUTES = """Iface\tDestination\tGateway \tFlags\tRefCnt\tUse\tMetric\tMask\t\tMTU\tWindow\tIRTT
eth0\t00000000\t0100A8C0\t0003\t0\t0\t0\t00000000\t0\t0\t0
eth0\t0000A8C0\t00000000\t0001\t0\t0\t0\t0000FFFF\t0\t0\t0
tun0\t00000000\t00000000\t0001\t0\t0\t0\t00000080\t0\t0\t0
weave\t0000200A\t00000000\t0001\t0\t0\t0\t0000F0FF\t0\t0\t0
eth1\t0000030A\t00000000\t0000\t0\t0\t0\t0000FFFF\t0\t0\t0
"""
"""Little-endian routes: the default, 192.168.0.0/16, a VPN's 0.0.0.0/1, the overlay, and 10.3.0.0/16 (down)."""


def test_options_before_the_container_name_are_sent(fake_host: FakeHost, tmp_path: Path) -> None:
    (tmp_path / "web").touch()
    fake_host.agent.responses["POST /attach"] = "10.32.0.1/12"
    attach(["--no-multicast-route", "--mac", "02:00:00:00:00:01", "--mac=02:00:00:00:00:AB", str(tmp_path / "web")])
    assert "&multicast=false&hand=true&mac=02:00:00:00:00:ab" in fake_host.agent.changes[0]
    with pytest.raises(Failure, match="--rewrite-hosts works only with Docker containers"):
        attach(["--add-host", "a:10.0.0.1", "--add-host=b:fd00::1", "--rewrite-hosts", str(tmp_path / "web")])


@pytest.mark.parametrize(
    "command_line",
    ["", "a b", "--foo a", "--add-host", "--add-host a:b c", "--add-host :1.2.3.4 c", "--add-host=a c", "-x"],
)
def test_invalid_arguments_are_a_usage_error(command_line: str) -> None:
    with pytest.raises(UsageError):
        attach(command_line.split())
    with pytest.raises(UsageError):
        attach(["--add-host", "a\nb:10.0.0.1", "c"])


@pytest.mark.parametrize(
    ("verb", "command_line", "message"),
    [
        (attach, "10.2.1.5 web", "10.2.1.5 has no prefix length; try 10.2.1.5/24"),
        (attach, "net:10.2.1.0 web", "try net:10.2.1.0/24"),
        (attach, "10.2.1.5/24 fd00::5 web", "try fd00::5/64"),
        (attach, "web 10.2.1.5/24", "10.2.1.5/24 is in the wrong position; addresses must come first"),
        (attach, "--without-dns 10.2.1.5/24 web", "addresses must come first"),
        (attach, "10.2.1.5/ web", "10.2.1.5/ is not an address"),
        (attach, "net: web", "net: is not an address"),
        (attach, "ip:db web", "is not an address"),
        (expose, "net:shop_default", "not the name of a Docker network"),
        (attach, "--add-host a:b web", "'b' is not an IP address"),
        (attach, "web shop", "unexpected argument 'shop'"),
        (detach, "10.2.1.5 web", "weave detach: 10.2.1.5 has no prefix length"),
        (expose, "10.2.1.5", "weave expose: 10.2.1.5 has no prefix length"),
        (expose, "-h gw 10.2.1.5/24", "addresses must come first"),
        (hide, "10.2.1.5", "weave hide: 10.2.1.5 has no prefix length"),
    ],
)
def test_invalid_or_misplaced_address_is_explained(
    verb: Callable[[list[str]], str], command_line: str, message: str
) -> None:
    with pytest.raises(UsageError, match=message):
        verb(command_line.split())


def test_addresses_are_printed_in_the_requested_order() -> None:
    requested = ("net:default", "net:10.2.0.0/16", "ip:10.2.1.1/24", "10.3.0.1/16", "net:fd00::/64")
    allocated = ["10.3.0.1/16", "10.32.0.7/12", "10.2.1.1/24", "10.2.0.9/16", "fd00::5/64"]
    assert in_order(requested, allocated) == ["10.32.0.7/12", "10.2.0.9/16", "10.2.1.1/24", "10.3.0.1/16", "fd00::5/64"]
    assert in_order((), ["10.32.0.1/12", "fd00::1/64"]) == ["10.32.0.1/12", "fd00::1/64"]


@pytest.mark.parametrize(
    ("cidr", "route"),
    [
        ("192.168.1.7/24", "192.168.0.0/16"),
        ("192.0.0.1/8", "192.168.0.0/16"),
        ("10.32.0.1/12", ""),
        ("10.3.0.1/16", ""),
        ("10.40.0.1/99", ""),
        ("fd00::1/64", ""),
    ],
)
@pytest.mark.skipif(sys.byteorder != "little", reason="the kernel prints these in the byte order of the machine")
def test_overlap_with_a_host_route_is_detected(tmp_path: Path, cidr: str, route: str) -> None:
    file = tmp_path / "route"
    file.write_text(ROUTES)
    assert overlap(cidr, file) == route
    assert overlap(cidr, tmp_path / "nowhere") == ""
