"""Tests how the Docker API proxy rewrites the body of a container create request."""

import json
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from adapters.docker_proxy.json_edit import DocumentError, JsonEdit, bytes_of, document_of
from adapters.docker_proxy.rewrite_create import (
    HostSettings,
    ImageSettings,
    hostname_of,
    rewrite,
    rewrite_start,
    wanted_addresses,
)
from adapters.shared.dns.container_resolv_conf import search_of
from adapters.shared.docker.etc_hosts import HostsError, hosts_text, write_hosts
from adapters.shared.docker.tls import Tls, of_client, of_daemon
from adapters.shared.options.docker_proxy import TLS_FILES, OptionsError, from_text
from tests.unit.adapters.docker_proxy.create_requests import (
    DNS,
    HOST_SETTINGS,
    IMAGE,
    MOUNT,
    options,
    proxy_options,
    rewritten_request,
)

ADDED = "# static names added with --add-host\n"


@pytest.mark.parametrize(
    ("own", "entrypoint", "command"),
    [
        ({}, ["/w/w", "/entry"], ["image-cmd"]),
        ({"Cmd": ["a"]}, ["/w/w", "/entry"], ["a"]),
        ({"Cmd": "a"}, ["/w/w", "/entry"], "a"),
        ({"Entrypoint": ["e"]}, ["/w/w", "e"], None),
        ({"Entrypoint": "e", "Cmd": ["a"]}, ["/w/w", "e"], ["a"]),
        ({"Entrypoint": [""], "Cmd": ["a"]}, ["/w/w"], ["a"]),
        ({"Entrypoint": [], "Cmd": ["a"]}, ["/w/w"], ["a"]),
        ({"Entrypoint": ["/w/w", "e"], "Cmd": ["a"]}, ["/w/w", "e"], ["a"]),
    ],
)
def test_shim_is_prepended_to_the_effective_entrypoint(
    own: dict[str, Any], entrypoint: list[str], command: list[str] | str | None
) -> None:
    result = rewritten_request(own)
    assert result is not None
    assert result["Entrypoint"] == entrypoint
    assert result.get("Cmd") == command


def test_hostname_omits_the_prefix_of_a_container_that_compose_recreates() -> None:
    result = rewritten_request({}, name="794d97f40bb2_shop-web-1")
    assert result is not None
    assert result["Hostname"] == "shop-web-1"


def test_shim_is_not_added_twice_for_a_committed_image() -> None:
    result = rewritten_request({}, image=ImageSettings(("/w/w", "sh"), (), ()))
    assert result is not None
    assert "Entrypoint" not in result or result["Entrypoint"] == ["/w/w", "sh"]


@pytest.mark.parametrize("network", ["host", "container:a", "none"])
def test_shim_is_stripped_from_a_committed_image_that_is_not_attached(network: str) -> None:
    body = {"HostConfig": {"NetworkMode": network}, "Env": ["WEAVE_CIDR=none"]}
    document = JsonEdit(json.dumps(body))
    assert (
        rewrite(document, {}, ImageSettings(("/w/w", "sh"), ("-c", "id"), ()), proxy_options(), HOST_SETTINGS) is None
    )
    assert json.loads(str(document)) == {**body, "Entrypoint": ["sh"], "Cmd": ["-c", "id"]}


def test_start_request_with_host_networking_mounts_the_no_wait_shim() -> None:
    document = JsonEdit('{"HostConfig": {"NetworkMode": "host"}}')
    rewrite_start(document, proxy_options(), DNS)
    assert json.loads(str(document))["HostConfig"] == {
        "NetworkMode": "host",
        "Binds": [MOUNT.replace("/wait:", "/no-wait:")],
    }


def test_request_without_a_command_is_left_for_the_daemon_to_reject() -> None:
    assert rewritten_request({}, image=ImageSettings((), (), ())) is None
    assert rewritten_request({"Entrypoint": [""]}) is None


def test_shim_mount_replaces_a_user_bind_mount_at_the_same_path() -> None:
    result = rewritten_request({"HostConfig": {"Binds": ["/a:/b", "/evil:/w", "/evil:/w/:ro"]}})
    assert result is not None
    assert result["HostConfig"]["Binds"] == ["/a:/b", MOUNT]
    other = rewritten_request({}, "--no-multicast-route")
    assert other is not None
    assert other["HostConfig"]["Binds"] == [MOUNT.replace("/wait:", "/wait-no-multicast:")]


@pytest.mark.parametrize(
    ("network", "environment", "args", "addresses"),
    [
        ("", (), (), ("net:default",)),
        ("default", ("WEAVE_CIDR=",), (), ("net:default",)),
        ("bridge", ("A=b", "WEAVE_CIDR=10.2.1.1/24 net:10.3.0.0/16"), (), ("10.2.1.1/24", "net:10.3.0.0/16")),
        ("none", ("WEAVE_CIDR=none",), (), None),
        ("host", ("WEAVE_CIDR=10.2.1.1/24",), (), None),
        ("container:a", (), (), None),
        ("weave", (), (), None),
        ("none", (), ("--no-default-ipalloc",), None),
        ("none", ("WEAVE_CIDR=",), ("--no-default-ipalloc",), ("net:default",)),
    ],
)
def test_network_mode_and_weave_cidr_decide_whether_to_attach(
    network: str, environment: tuple[str, ...], args: tuple[str, ...], addresses: tuple[str, ...] | None
) -> None:
    assert wanted_addresses(network, environment, by_default=proxy_options(*args).default_ipalloc) == addresses
    result = rewritten_request({"HostConfig": {"NetworkMode": network}, "Env": list(environment)}, *args)
    assert (result is None) == (addresses is None)


def test_container_weave_cidr_overrides_the_images_weave_cidr() -> None:
    image = replace(IMAGE, environment=("WEAVE_CIDR=none",))
    assert rewritten_request({}, image=image) is None
    assert rewritten_request({"Env": ["WEAVE_CIDR="]}, image=image) is not None


@pytest.mark.parametrize(
    ("name", "args", "hostname"),
    [
        ("web", (), "web"),
        ("web-1", ("--hostname-match", "(.*)-[0-9]+", "--hostname-replacement", "my-$1-app"), "my-web-app"),
        ("web-1", ("--hostname-match", "(?P<n>[a-z]+).*", "--hostname-replacement", "${n}x$$"), "webx$"),
        ("web", ("--hostname-replacement", "x-$1"), "x-web"),
        ("web", ("--hostname-replacement", "$1x"), ""),
        ("web", ("--hostname-replacement", "$9${no}"), ""),
        ("abc", ("--hostname-match", "b*", "--hostname-replacement", "-"), "-a-c-"),
    ],
)
def test_hostname_replacement_follows_go_regexp_semantics(name: str, args: tuple[str, ...], hostname: str) -> None:
    assert hostname_of(name, proxy_options(*args)) == hostname


def rewritten_with_name(body: dict[str, Any], *args: str, name: str = "web", **host_settings: Any) -> dict[str, Any]:
    result = rewritten_request(body, *args, name=name, host_settings=HostSettings(DNS, **host_settings))
    assert result is not None
    return result


def test_create_sets_the_hostname_domain_and_dns_server() -> None:
    result = rewritten_with_name({"HostConfig": {"Dns": ["8.8.8.8"]}})
    assert (result["Hostname"], result["Domainname"]) == ("web", "weave.local")
    assert result["HostConfig"]["Dns"] == ["169.254.53.54", "8.8.8.8"]
    assert rewritten_with_name({}, "--hostname-from-label", "host", name="x")["Hostname"] == "x"
    assert rewritten_with_name({"Labels": {"host": "lab"}}, "--hostname-from-label", "host")["Hostname"] == "lab"
    for nameless in (rewritten_with_name({}, name=""), rewritten_with_name({}, name="x" * 60)):
        assert "Hostname" not in nameless
        assert nameless["HostConfig"]["Dns"] == [DNS]
    assert set(rewritten_with_name({}, "--without-dns")["HostConfig"]) == {"Binds"}


@pytest.mark.parametrize(("is_one_off", "name"), [("False", "web"), ("True", "shop-web-run-1")])
def test_compose_service_label_sets_the_hostname_except_for_one_off_containers(is_one_off: str, name: str) -> None:
    labels = {"com.docker.compose.service": "web", "com.docker.compose.oneoff": is_one_off}
    args = ("--hostname-from-label", "com.docker.compose.service")
    assert rewritten_with_name({"Labels": labels}, *args, name="shop-web-run-1")["Hostname"] == name


def test_explicit_hostname_domain_and_dns_search_are_preserved() -> None:
    own = rewritten_with_name({"Hostname": "own", "HostConfig": {"DnsSearch": ["a.b"]}})
    assert (own["Hostname"], own["HostConfig"]["DnsSearch"]) == ("own", ["a.b"])
    domain = rewritten_with_name({"Domainname": "example.com"})
    assert (domain["Hostname"], domain["Domainname"]) == ("web", "example.com")


def test_hostname_and_domain_are_omitted_where_docker_would_reject_them() -> None:
    assert not {"Hostname", "Domainname"} & set(rewritten_with_name({"HostConfig": {"UTSMode": "host"}}))
    remapped = rewritten_with_name({}, remaps_users=True)
    assert (remapped["Hostname"], "Domainname" in remapped) == ("web.weave.local", False)
    assert rewritten_with_name({"HostConfig": {"UsernsMode": "host"}}, remaps_users=True)["Domainname"] == "weave.local"


@pytest.mark.parametrize(
    ("body", "search", "expected"),
    [
        ({}, (), ["weave.local."]),
        ({}, ("corp.example", "example"), ["weave.local.", "corp.example", "example"]),
        ({"Hostname": "web.shop.weave.local"}, ("example",), ["shop.weave.local.", "weave.local.", "example"]),
        ({"Domainname": "shop.weave.local"}, (), ["shop.weave.local.", "weave.local."]),
        ({"Domainname": "example.com"}, (), ["weave.local."]),
        ({"Hostname": "web.example.com"}, (), ["weave.local.", "example.com"]),
        ({"Hostname": "web.example.com"}, ("example",), ["weave.local.", "example"]),
    ],
)
def test_dns_search_lists_the_weave_domain_before_the_hosts_domains(
    body: dict[str, Any], search: tuple[str, ...], expected: list[str]
) -> None:
    assert rewritten_with_name(body, search=search)["HostConfig"]["DnsSearch"] == expected


def test_search_domains_are_parsed_from_resolv_conf_as_resolvers_do() -> None:
    assert search_of("domain a\nnameserver 10.0.0.1\nsearch b.c . d\n#search x\n") == ("b.c", "d")
    assert search_of("search .\n") == ()


@pytest.mark.parametrize("body", [{"Dns": ["8.8.8.8"]}, {"HostConfig": {"Binds": ["/a:/b"], "Dns": ["8.8.8.8"]}}])
def test_host_config_in_a_start_request_gets_the_shim_mount_and_dns_server(body: dict[str, Any]) -> None:
    document = JsonEdit(json.dumps(body))
    rewrite_start(document, proxy_options(), DNS)
    result = json.loads(str(document))
    host = result.get("HostConfig", result)
    assert host["Binds"][-1] == MOUNT
    assert host["Dns"] == ["169.254.53.54", "8.8.8.8"]


def test_rewrite_preserves_unmodified_json_byte_for_byte() -> None:
    text = (
        b'{ "Big" : 12345678901234567890123, "F":1.50e+3,"Odd\\u0041":"\\/\xff","HostConfig":{"Memory": 1e0 },"Z":null}'
    )
    document = document_of(text)
    assert rewrite(document, {}, IMAGE, proxy_options("--without-dns"), HOST_SETTINGS) is not None
    out = bytes_of(document)
    assert out.startswith(
        b'{ "Big" : 12345678901234567890123, "F":1.50e+3,"Odd\\u0041":"\\/\xff","HostConfig":{"Memory": 1e0 '
    )
    assert b'"Z":null' in out


@given(
    st.recursive(
        st.none() | st.booleans() | st.integers() | st.text(max_size=5),
        lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=5), inner, max_size=3),
        max_leaves=8,
    )
)
def test_arbitrary_json_is_rewritten_to_valid_json_or_rejected(value: object) -> None:
    for body in (value, {"HostConfig": value}, {"Env": value, "Cmd": value}, {"Labels": value, "Hostname": value}):
        try:
            document = JsonEdit(json.dumps(body))
            rewrite(document, {}, IMAGE, proxy_options(), HOST_SETTINGS)
            json.loads(str(document))
        except DocumentError:
            continue


def test_proxy_options_are_defaulted_validated_and_serialised() -> None:
    parsed = proxy_options("-H", "tcp://0.0.0.0:12375", "-H", "unix:///x.sock")
    assert from_text(parsed.to_text()) == parsed
    assert parsed.listen == ("tcp://0.0.0.0:12375", "unix:///x.sock")
    assert proxy_options().listen == ("unix:///run/w/weave.sock",)
    assert proxy_options("--docker-api", "tcp://10.0.0.1:2375").listen == ("tcp://127.0.0.1:12375",)
    assert options("--proxy=false", "--docker-api", "") is None
    watching = options("--proxy=false", "--docker-api", "unix:///nowhere.sock")
    assert watching is not None
    assert watching.listen == (), "containers are watched without a proxy, too"
    assert options("--proxy=false", env={"DOCKER_HOST": "tcp://h:2376", "DOCKER_TLS_VERIFY": "1"}) is None
    assert options("--docker-api", "unix:///nowhere.sock") is None, "without a daemon, the proxy is off by default"
    assert options(env={"DOCKER_HOST": "ssh://host"}) is None, "only the Docker CLI supports ssh://"
    own = options("--proxy", env={"DOCKER_HOST": "unix:///run/w/weave.sock"})
    assert own is not None
    assert own.docker == "unix:///var/run/docker.sock", "the proxy does not forward to itself"
    for proxy in ("unix:///run/w/weave.sock", "tcp://127.0.0.1:12375"):
        again = options("--proxy", env={"DOCKER_HOST": proxy, "ORIG_DOCKER_HOST": "tcp://h:2375"})
        assert again is not None
        assert again.docker == "tcp://h:2375", "the DOCKER_HOST from before `eval $(weave env)`"
    for args, text in (
        (("-H", "unix://x.sock"), "unix sockets must be specified as an absolute path"),
        (("-H", "fd://"), "neither unix"),
        (("--hostname-match", "("), "Incorrect hostname match"),
        (("--tlsverify",), "--tlscacert is needed"),
    ):
        with pytest.raises(OptionsError, match=text):
            proxy_options(*args)


@pytest.mark.parametrize(
    ("args", "expected"),
    [
        (("-H", "fd://"), None),
        (("--tls=false",), None),
        (("--tlsverify",), Tls(("/d/ca.pem", "/d/cert.pem", "/d/key.pem"), True)),
        (("--tls", "--tlscert=/a", "--tlskey", "/b"), Tls(("/d/ca.pem", "/a", "/b"), False)),
        (("--tlsverify=true", "--tlscacert", "/c", "--tlskey"), Tls(("/c", "/d/cert.pem", "/d/key.pem"), True)),
    ],
)
def test_daemon_tls_settings_are_parsed_from_its_command_line(args: tuple[str, ...], expected: Tls | None) -> None:
    assert of_daemon(args, "/d") == expected


def test_tls_to_the_daemon_follows_the_docker_cli_environment_and_flags(tmp_path: Path) -> None:
    env = {"DOCKER_HOST": "tcp://h:2376", "DOCKER_TLS_VERIFY": "1", "DOCKER_CERT_PATH": str(tmp_path)}
    with pytest.raises(OptionsError, match="no such file"):
        options(env=env)
    for name in ("ca.pem", "cert.pem", "key.pem"):
        (tmp_path / name).touch()
    from_env = options(env=env)
    assert from_env is not None
    files = tuple(str(tmp_path / name) for name in ("ca.pem", "cert.pem", "key.pem"))
    assert (from_env.docker_tls, from_env.docker_tls_verify) == (files, True)
    assert from_text(from_env.to_text()) == from_env
    assert of_client({"DOCKER_TLS": "1", "DOCKER_CERT_PATH": "/d"}) == Tls(("", "", ""), False)
    assert of_client({"DOCKER_CERT_PATH": "/d"}) is None
    args = ("--tlsverify", *(f"--{name}={file}" for name, file in zip(TLS_FILES, files, strict=True)))
    from_flags = options("--docker-api", "tcp://h:2376", *args)
    assert from_flags is not None
    assert from_flags.docker_tls == from_flags.tls == files
    plain = options("--proxy", "--docker-api", "unix:///d.sock", *args, env=env)
    assert plain is not None
    assert plain.docker_tls is None, "a Unix socket does not use TLS"


def test_hosts_file_lists_the_overlay_address_first_and_keeps_dockers_entries(tmp_path: Path) -> None:
    path = tmp_path / "abc" / "hosts"
    path.parent.mkdir()
    docker_entries = "127.0.0.1\tlocalhost\n10.0.0.9\tdb\n172.17.0.2\tdatabase 0123456789ab db\n"
    path.write_text(f"{docker_entries}172.17.0.3\tweb.weave.local web\n")
    mounted = path.open()
    for address in ("10.32.0.1", "10.32.0.2"):
        text = hosts_text("web", "weave.local", [address], ["six:fe80::1"])
        lines = f"{address}       web.weave.local web\n{ADDED}fe80::1         six\n"
        assert lines in text
        write_hosts(str(path), "abc", text)
        mounted.seek(0)
        assert mounted.read() == text + docker_entries
    with path.open("a") as by_docker:
        by_docker.write("172.18.0.3\tweb.weave.local web\n")
    mounted.seek(0)
    assert mounted.read().endswith("172.18.0.3\tweb.weave.local web\n"), "the container also sees later entries"


def test_hosts_file_write_rejects_symlinks_and_foreign_paths(tmp_path: Path) -> None:
    (tmp_path / "abc").mkdir()
    target = tmp_path / "target"
    target.write_text("precious")
    (tmp_path / "abc" / "hosts").symlink_to(target)
    for path in (tmp_path / "abc" / "hosts", tmp_path / "other" / "hosts", tmp_path / "abc" / "passwd"):
        with pytest.raises(HostsError):
            write_hosts(str(path), "abc", "text")
    assert target.read_text() == "precious"
