"""Tests that the web UI rejects requests with an unknown Host header, and cross-site requests."""

from pathlib import Path

import pytest

from adapters.agent.http.cross_site import HEADERS, is_loopback, is_ours, local_hostnames, why_refused


@pytest.mark.parametrize(
    "host",
    ["localhost", "localhost:6784", "127.0.0.1:6784", "127.0.0.1", "[::1]:6784", "[::1]", "LOCALHOST:1", "127.9.9.9"],
)
def test_loopback_host_headers_are_accepted(host: str) -> None:
    assert is_ours(host, "127.0.0.1")


@pytest.mark.parametrize(
    "host",
    [
        *("evil.example", "evil.example:6784", "127.0.0.1.evil.example", "localhost.evil.example:6784", "192.0.2.1"),
        *(":6784", "[::1", "[::1]x:1", "localhost:6784:1", "localhost:x", "127.0.0.1@evil.example", "0x7f000001"),
        *("[::2]", "[localhost]", " ", "127.0.0.1 "),
    ],
)
def test_foreign_or_malformed_host_headers_are_refused(host: str) -> None:
    assert not is_ours(host, "127.0.0.1")
    assert "use the IP address" in why_refused({"Host": host}, "127.0.0.1")


def test_ip_literals_and_the_listen_name_are_accepted_as_host_header() -> None:
    assert is_ours("192.0.2.7:6784", "192.0.2.7")
    assert is_ours("weave.lan:6784", "weave.lan")
    assert is_ours("[2001:db8::7]:6784", "[2001:db8::7]")
    assert is_ours("192.0.2.7:6784", "0.0.0.0")
    assert is_ours("[2001:db8::7]:6784", "[::]")
    assert not is_ours("evil.example:6784", "0.0.0.0")
    assert is_ours("192.0.2.8:6784", "192.0.2.7"), "the public address of a host behind a NAT"


def test_local_hostnames_are_read_from_hosts_and_resolv_conf(tmp_path: Path) -> None:
    assert "ann" in local_hostnames("ann.example.org", tmp_path)
    (tmp_path / "hosts").write_bytes(b"127.0.1.1 ann.example.org ann # evil.example \xff\r\n\n192.0.2.2 bob\n")
    (tmp_path / "resolv.conf").write_text("search lan. example.net\n")
    names = local_hostnames("ann", tmp_path)
    for host in ("ann", "Ann.example.org.:6784", "ann.lan", "ann.example.net"):
        assert is_ours(host, "0.0.0.0", names), host
    for host in ("bob", "evil.example", "ann.evil.example"):
        assert not is_ours(host, "0.0.0.0", names), host


@pytest.mark.parametrize(
    "headers",
    [
        {"Origin": "http://evil.example"},
        {"Origin": "http://127.0.0.1:8080"},
        {"Origin": "http://127.0.0.1:67840"},
        {"Origin": "http://evil.127.0.0.1:6784"},
        {"Origin": "http://127.0.0.1:678"},
        {"Origin": "http://127.0.0.1"},
        {"Origin": "null"},
        {"Sec-Fetch-Site": "cross-site", "Sec-Fetch-Mode": "cors"},
        {"Sec-Fetch-Site": "same-site", "Sec-Fetch-Mode": "no-cors"},
        {"Sec-Fetch-Site": "cross-site", "Sec-Fetch-Mode": "navigate", "Sec-Fetch-Dest": "iframe"},
    ],
)
def test_cross_origin_requests_are_refused(headers: dict[str, str]) -> None:
    assert "not allowed" in why_refused({"Host": "127.0.0.1:6784", **headers}, "127.0.0.1")


@pytest.mark.parametrize(
    "headers",
    [
        {},
        {"Sec-Fetch-Site": "same-origin", "Sec-Fetch-Mode": "cors", "Origin": "http://127.0.0.1:6784"},
        {"Sec-Fetch-Site": "none", "Sec-Fetch-Mode": "navigate"},
        {"Sec-Fetch-Site": "cross-site", "Sec-Fetch-Mode": "navigate", "Sec-Fetch-Dest": "document"},
    ],
)
def test_same_origin_non_browser_and_top_level_navigation_requests_are_allowed(headers: dict[str, str]) -> None:
    assert why_refused({"Host": "127.0.0.1:6784", **headers}, "127.0.0.1") == ""


def test_content_security_policy_allows_only_own_resources() -> None:
    rules = dict(rule.split(" ", 1) for rule in HEADERS["Content-Security-Policy"].split("; "))
    assert rules.pop("default-src") == "'none'"
    assert "unsafe" not in HEADERS["Content-Security-Policy"]
    assert set(rules.values()) == {"'self'", "'none'", "'script'"}


@pytest.mark.parametrize(
    ("listens_on", "expected"),
    [("127.0.0.1", True), ("[::1]", True), ("localhost", True), ("0.0.0.0", False), ("h7", False)],
)
def test_loopback_listen_addresses_are_recognised(listens_on: str, expected: bool) -> None:
    assert is_loopback(listens_on) == expected
