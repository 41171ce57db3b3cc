"""Tests the options of the DNS server."""

import pytest

from adapters.shared.options.settings import parse
from adapters.shared.options.values import SettingsError

NAME = ("--name", "7e:21:4a:70:2f:45")


def test_dns_options_accept_weave_nets_syntax_and_have_its_defaults() -> None:
    settings = parse(NAME, {})
    server = settings.dns_server
    assert (settings.config.dns, settings.config.domain, settings.config.dns_ttl_s) == (True, "weave.local.", 1)
    assert (server.host, server.port, server.timeout_ms, server.resolv_conf) == ("", 53, 5_000, "/etc/resolv.conf")
    args = ("--dns-domain", "Foo.bar", "--dns-ttl", "30", "--dns-listen-address", "10.1.2.3:5300")
    settings = parse((*NAME, *args, "--dns-fallback-timeout", "1.5s", "--resolv-conf", "/r"), {})
    server = settings.dns_server
    assert (settings.config.domain, settings.config.dns_ttl_s) == ("foo.bar.", 30)
    assert (server.domain, server.ttl_s) == ("foo.bar.", 30)
    assert (server.host, server.port, server.timeout_ms, server.resolv_conf) == ("10.1.2.3", 5300, 1_500, "/r")
    assert not parse((*NAME, "--no-dns"), {}).config.dns


@pytest.mark.parametrize(
    "args",
    [
        ("--dns-domain", "a..b"),
        ("--dns-domain", "x." * 100),
        ("--dns-ttl", "-1"),
        ("--dns-listen-address", "host:53"),
        ("--dns-listen-address", "10.0.0.1:0"),
        ("--dns-fallback-timeout", "5"),
        ("--dns-fallback-timeout", "0s"),
        ("--dns-fallback-timeout", "999999m"),
    ],
)
def test_invalid_dns_option_is_rejected_by_name(args: tuple[str, str]) -> None:
    with pytest.raises(SettingsError, match=args[0]):
        parse((*NAME, *args), {})
