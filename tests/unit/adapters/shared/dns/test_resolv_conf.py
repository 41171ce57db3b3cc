"""The upstream servers in `resolv.conf`, and changes of that file."""

import os
from pathlib import Path

import pytest

from adapters.shared.dns import resolv_conf
from adapters.shared.dns.resolv_conf import CHECK_MS, LOCAL, SERVERS_MAX, ResolvConf, servers_of


def test_nameservers_are_parsed_in_order_and_invalid_lines_are_skipped() -> None:
    content = b"""# nameserver 192.0.2.9
search example.com
nameserver 192.0.2.1
nameserver\t2001:db8::1 # comment
nameserver
nameserver ns.example.com
nameserver 192.0.2.1
nameserver [127.0.0.1]:5353
nameserver [127.0.0.1]:0
nameserver [127.0.0.1
\xff\xfe nameserver 192.0.2.7
nameserver fe80::1%eth0
"""
    expected = (("192.0.2.1", 53), ("2001:db8::1", 53), ("127.0.0.1", 5353), ("fe80::1%eth0", 53))
    assert servers_of(content) == expected
    assert len(servers_of(b"".join(b"nameserver 192.0.2.%d\n" % number for number in range(100)))) == SERVERS_MAX


@pytest.mark.parametrize(
    "content",
    [
        b"\xef\xbb\xbfnameserver 192.0.2.1\r\nnameserver\t192.0.2.2\r\n",
        "# Büro\nnameserver 192.0.2.1\nnameserver 192.0.2.2\n".encode("latin-1"),
        b"nameserver 192.0.2.1;first\nnameserver 192.0.2.2#second",
        b"options rotate timeout:1 attempts:1\n; nameserver 192.0.2.9\n nameserver 192.0.2.1\n\nnameserver 192.0.2.2",
        "domain großdorf.example\nnameserver 192.0.2.1\nnameservers 192.0.2.9\nnameserver 192.0.514".encode(),
    ],
)
def test_parser_accepts_bom_crlf_and_trailing_comments(content: bytes) -> None:
    assert servers_of(content) == (("192.0.2.1", 53), ("192.0.2.2", 53))


def test_changed_resolv_conf_is_reloaded_after_the_check_interval(tmp_path: Path) -> None:
    file = tmp_path / "resolv.conf"
    conf = ResolvConf(str(file))
    assert conf.servers(0, ()) == LOCAL
    file.write_text("nameserver 192.0.2.1\nnameserver 192.0.2.2\n")
    assert conf.servers(CHECK_MS - 1, ()) == LOCAL
    assert conf.servers(CHECK_MS, ()) == (("192.0.2.1", 53), ("192.0.2.2", 53))
    assert conf.servers(CHECK_MS, {("192.0.2.1", 53)}) == (("192.0.2.2", 53),)
    file.write_text("nameserver 192.0.2.3\n")
    os.utime(file, ns=(1, 1))
    assert len(conf.servers(2 * CHECK_MS - 1, ())) == 2
    assert conf.servers(2 * CHECK_MS, ()) == (("192.0.2.3", 53),)


def test_deleted_file_keeps_its_servers_and_an_empty_list_means_localhost(tmp_path: Path) -> None:
    file = tmp_path / "resolv.conf"
    file.write_text("nameserver 192.0.2.3\n")
    conf = ResolvConf(str(file))
    assert conf.servers(0, ()) == (("192.0.2.3", 53),)
    file.unlink()
    assert conf.servers(CHECK_MS, ()) == (("192.0.2.3", 53),)
    file.write_text("search example.com\n")
    assert conf.servers(2 * CHECK_MS, ()) == (("192.0.2.3", 53),), "the file may be only partly written"
    assert conf.servers(3 * CHECK_MS, ()) == LOCAL
    assert conf.servers(3 * CHECK_MS, LOCAL) == (), "our own address is excluded"


def test_dev_null_as_resolv_conf_yields_no_upstream_servers() -> None:
    assert ResolvConf(os.devnull).servers(0, ()) == ()


def test_docker_containers_query_the_servers_that_are_not_on_loopback(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "stub").write_text("nameserver 127.0.0.53\nnameserver 192.0.2.1\n")
    (tmp_path / "resolved").write_text("nameserver 192.0.2.1\nnameserver fe80::1%eth0\n")
    monkeypatch.setattr(
        resolv_conf, "DOCKERS_FILES", [str(tmp_path / name) for name in ("stub", "resolved", "missing")]
    )
    assert resolv_conf.servers_of_docker() == ("192.0.2.1", "fe80::1")
