"""Tests `weave compose-override`, also with the installed Compose."""

import io
import json
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
import yaml

from adapters.command.cli import main
from adapters.tools.compose.config import SIZE_MAX, to_yaml
from adapters.tools.compose.override import override_of

Convert = Callable[[str | bytes], tuple[int, Any, str]]
OURS = {"driver": "weavenet", "ipam": {"driver": "null"}}
PROJECT = """\
version: "2.4"
services:
  web: {image: nginx, environment: {SECRET: hunter2}}
  db: {image: redis, networks: [back, "no", named, proxy]}
networks:
  back: {internal: true}
  "no":
  named: {name: company.net, driver: bridge}
  proxy: {external: true}
"""
CONVERTED = {"back": OURS | {"internal": True}, "no": OURS, "named": OURS | {"name": "company.net"}, "default": OURS}


@pytest.fixture
def convert(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Convert:
    def run(text: str | bytes) -> tuple[int, Any, str]:
        data = text.encode() if isinstance(text, str) else text
        monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(data)))
        monkeypatch.setattr("os.geteuid", lambda: 1000)
        status = main(["compose-override"])
        out, err = capsys.readouterr()
        assert "hunter2" not in out + err
        return status, yaml.safe_load(out), err

    return run


@pytest.mark.parametrize(
    "text",
    [PROJECT, json.dumps(yaml.safe_load(PROJECT), indent="\t"), PROJECT.replace("\n", "\r\n").encode("utf-16")],
    ids=["yaml", "json", "powershell"],
)
def test_networks_move_to_the_driver_and_keep_their_names_and_isolation(convert: Convert, text: str | bytes) -> None:
    status, override, notes = convert(text)
    assert (status, override) == (0, {"version": "2.4", "networks": CONVERTED})
    command = "docker network create --driver weavenet --ipam-driver null proxy"
    assert notes.splitlines() == [
        "network named: the override repeats its name company.net; to keep a variable, use 'config --no-interpolate'",
        f"network proxy is external; create it on each host: {command}",
    ]


def test_names_that_compose_2_may_have_derived_or_interpolated_are_not_fixed(convert: Convert) -> None:
    text = "{name: shop, services: {a: {networks: {b: null}}}, networks: {b: {name: prod-net, labels: {x: hunter2}}}}"
    assert convert(text) == (0, {"networks": {"b": OURS}}, "")


def test_labels_that_compose_1_would_drop_are_reported_but_not_copied(convert: Convert) -> None:
    _, _, notes = convert("{version: '3', services: {a: {}}, networks: {default: {labels: {x: hunter2}}}}")
    assert "network default: copy its labels" in notes


@pytest.mark.parametrize(
    ("network", "endpoint", "reason"),
    [
        ("{ipam: {config: [{subnet: 172.22.1.0/24}]}}", "", "fixed subnet"),
        ("{}", "{ipv4_address: 172.22.1.4}", "fixed address (ipv4_address or ipv6_address) for db"),
        ("{enable_ipv6: true}", "", "IPv6"),
        ("{driver: macvlan}", "", "driver macvlan"),
        ("{driver: weavemesh}", "", "already spans hosts"),
        ("{driver_opts: {key: hunter2}}", "", "driver_opts"),
        ("{driver_opts: {com.docker.network.bridge.enable_icc: 'false'}}", "", "restrict access"),
        ("{ipam: {driver: dhcp}}", "", "IPAM driver"),
        ("{external: true, name: host}", "", "Docker's own network"),
    ],
)
def test_an_unsupported_network_is_left_alone(convert: Convert, network: str, endpoint: str, reason: str) -> None:
    status, override, notes = convert(
        f"services:\n  web:\n  db:\n    networks:\n      lan: {endpoint}\nnetworks:\n  lan: {network}"
    )
    assert (status, override) == (0, {"networks": {"default": OURS}})
    assert notes.startswith("network lan is not converted")
    assert reason in notes


def test_options_that_restrict_nothing_are_no_obstacle(convert: Convert) -> None:
    options = {"com.docker.network.bridge.name": "hunter2", "works.weave.multicast": "false"}
    _, override, notes = convert(json.dumps({"services": {"a": {}}, "networks": {"default": {"driver_opts": options}}}))
    assert override["networks"]["default"] == OURS | {"driver_opts": {"works.weave.multicast": "false"}}
    assert notes.endswith("ignored: com.docker.network.bridge.name\n")


def test_settings_that_trust_only_dockers_range_are_named_without_their_values(convert: Convert) -> None:
    services = {
        "a": {"environment": {"PROXIES": "hunter2 172.16.0.0/12", "BOTH": "172.16.0.0/12,10.0.0.0/8", "NONE": None}},
        "b": {"environment": ["RELAY=172.18.0.1/16", "ODD=999.1.1.1/99"], "command": ["--trust=172.16.0.0/12"]},
    }
    assert ": PROXIES of a, the command of b, RELAY of b;" in convert(json.dumps({"services": services}))[2]


@pytest.mark.parametrize("key", ["08", "1e3", "0o7", "no"])
def test_keys_that_any_yaml_version_reads_as_another_type_are_quoted(key: str) -> None:
    assert to_yaml({key: 0}) == f"'{key}': 0\n"


def test_a_network_mode_is_reported_unless_it_follows_another_service(convert: Convert) -> None:
    status, override, notes = convert("services: {a: {network_mode: host}, b: {network_mode: 'service:a'}}")
    assert (status, override) == (0, {"networks": {}})
    assert notes.startswith("service a is not converted: it has network_mode host")
    assert "service b" not in notes


def test_an_external_network_is_created_under_its_docker_name(convert: Convert) -> None:
    networks = "{a: {external: {name: old}}, b: {external: true, name: 'x; y'}, weave: {external: true}}"
    _, _, notes = convert(f"services: {{web: {{}}}}\nnetworks: {networks}")
    assert [line.partition("--ipam-driver null ")[2] for line in notes.splitlines()] == ["old", "'x; y'"]


def test_yaml_1_2_strings_and_aliases_are_accepted(convert: Convert) -> None:
    text = "x-a: &a {internal: true}\nservices: {web: {command: [=, <<, 2020-13-45]}}\nnetworks: {default: {<<: *a}}"
    assert convert(text) == (0, {"networks": {"default": OURS | {"internal": True}}}, "")


BOMB = "a0: &a0 {k: v}\n" + "".join(f"a{n}: &a{n} {{<<: [*a{n - 1}, *a{n - 1}]}}\n" for n in range(1, 60))
REFUSED = {
    "is empty": "",
    "has no services": "hunter2",
    "line 2, column": "services:\n  a: {environment: [hunter2}",
    "valid YAML": "services: !!python/name:hunter2 x",
    "one valid YAML": "services: *hunter2",
    "'services' is not a mapping": "services: [hunter2]",
    "a name in 'networks' is invalid": "services: {a: {networks: ['P=hunter2']}}",
    "neither true nor false": "{services: {a: {}}, networks: {default: {internal: hunter2}}}",
    "not a line of text": "{services: {a: {}}, networks: {default: {name: [hunter2]}}}",
    "version other than 2 or 3": "{services: {a: {}}, version: hunter2}",
    "refers to other": "{services: {a: {}}, include: [other.yaml]}",
    "UTF-8": b"services: \xff hunter2",
    "control character": b"services: \x1b hunter2",
    "nested too deeply": "[" * 100_000,
    "bytes, which is the limit": "#" * (SIZE_MAX + 1),
    "aliases are expanded": BOMB,
    "once its aliases": "services: &a {web: *a}",
}


@pytest.mark.parametrize("reason", REFUSED)
def test_other_input_gets_an_error_that_does_not_quote_it(convert: Convert, reason: str) -> None:
    status, override, error = convert(REFUSED[reason])
    assert (status, override) == (1, None)
    assert reason in error


@pytest.mark.skipif(shutil.which("docker-compose") is None, reason="docker-compose is not installed")
def test_compose_merges_the_override_and_converting_again_changes_nothing(convert: Convert, tmp_path: Path) -> None:
    def config() -> str:
        return subprocess.check_output(("docker-compose", "-p", "shop", "config"), cwd=tmp_path, text=True, timeout=120)

    (tmp_path / "docker-compose.yml").write_text(PROJECT)
    _, override, _ = convert(config())
    (tmp_path / "docker-compose.override.yml").write_text(yaml.safe_dump(override))
    merged = config()
    networks = yaml.safe_load(merged)["networks"]
    for key, expected in CONVERTED.items():
        assert {"name": f"shop_{key}"} | networks[key] == {"name": f"shop_{key}"} | expected
    assert networks["proxy"]["external"]
    assert convert(merged)[1] == override


@pytest.mark.parametrize(
    ("service", "is_noted"),
    [
        ({"cap_add": ["NET_ADMIN"]}, True),
        ({"cap_add": ["cap_net_admin"]}, True),
        ({"privileged": True}, True),
        ({"cap_add": ["ALL"], "network_mode": "service:web"}, True),
        ({"cap_add": ["NET_RAW"]}, False),
        ({"cap_add": ["NET_ADMIN"], "network_mode": "host"}, False),
        ({"cap_add": ["NET_ADMIN"], "networks": ["fixed", "back"]}, False),
    ],
)
def test_service_that_may_route_is_told_that_eth0_changes(service: dict, is_noted: bool) -> None:
    networks = {"fixed": {"ipam": {"config": [{"subnet": "172.30.0.0/24"}]}}, "back": {"internal": True}}
    notes = override_of({"services": {"vpn": service, "web": {}}, "networks": networks}).notes
    assert any("vpn no longer uses eth0" in note and "'eth+'" in note for note in notes) == is_noted


@pytest.mark.parametrize(
    ("joined", "ports", "is_noted"),
    [
        ("default lan", ["80:80"], True),
        ("default outer", ["80:80"], True),
        ("default lan", [], False),
        ("default lan fixed", ["80:80"], False),
        ("lan", ["80:80"], False),
    ],
)
def test_service_on_a_lan_is_told_that_it_loses_its_ports(joined: str, ports: list[str], is_noted: bool) -> None:
    fixed = {"ipam": {"config": [{"subnet": "172.30.0.0/24"}]}}
    networks = {"lan": {"driver": "macvlan"}, "outer": {"external": True}, "fixed": fixed}
    config = {"services": {"dns": {"networks": joined.split(), "ports": ports}}, "networks": networks}
    notes = override_of(config, {"outer": "ipvlan"}).notes
    assert any("no longer publishes the ports of dns" in note for note in notes) == is_noted


@pytest.mark.parametrize(
    ("joined", "networks"),
    [
        ("default lan", "default"),
        ("default inner outer", "default, inner"),
        ("quiet lan", ""),
        ("default inner", ""),
        ("lan", ""),
    ],
)
def test_service_on_a_lan_is_told_how_to_keep_its_discovery(joined: str, networks: str) -> None:
    quiet = {"driver_opts": {"works.weave.multicast": "false"}}
    defined = {"lan": {"driver": "macvlan"}, "outer": {"external": True}, "inner": {"internal": True}, "quiet": quiet}
    config = {"services": {"hub": {"networks": joined.split()}}, "networks": defined}
    notes = [note for note in override_of(config, {"outer": "ipvlan"}).notes if note.startswith("multicast from hub")]
    assert [note.rpartition(": ")[2] for note in notes] == ([networks] if networks else [])
