"""Tests that the proxy's changes to a container's settings and `resolv.conf` can be reverted."""

import json
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from adapters.docker_proxy.json_edit import DocumentError, JsonEdit
from adapters.docker_proxy.rewrite_create import HostSettings
from adapters.docker_proxy.user_settings import own_resolver, strip_from_request
from adapters.shared.dns.container_resolv_conf import pointed, restored
from adapters.shared.docker.container import parse_container
from core.defaults import CHANGES_LABEL
from tests.unit.adapters.docker_proxy.create_requests import MOUNT, rewritten_request

DOMAIN = "weave.local."


def stripped(body: object) -> Any:
    """Return a request without the proxy's settings and without empty fields."""
    document = JsonEdit(json.dumps(body))
    strip_from_request(document, DOMAIN)
    return json.loads(str(document), object_hook=lambda fields: {key: value for key, value in fields.items() if value})


@pytest.mark.parametrize("server", ["", "169.254.53.53"])
@pytest.mark.parametrize(
    "user_body",
    [
        {},
        {"Cmd": ["a"]},
        {"Entrypoint": ["e"], "Cmd": ["image-cmd"]},
        {"Entrypoint": [""], "Cmd": ["a"]},
        {"Hostname": "web", "Domainname": "weave.local", "Labels": {"a": "b"}},
        {"HostConfig": {"Binds": ["/a:/b"], "Dns": ["192.0.2.1"], "DnsSearch": [DOMAIN]}},
    ],
)
def test_stripping_the_proxy_settings_restores_the_original_request(user_body: dict[str, Any], server: str) -> None:
    assert stripped(rewritten_request(user_body, name="web", host_settings=HostSettings(server))) == user_body
    assert stripped(user_body) == user_body


def test_stripping_the_proxy_settings_keeps_later_edits_by_other_tools() -> None:
    edits = {"Hostname": "other", "Entrypoint": ["/w/w", "e"], "Domainname": "example.com"}
    assert stripped({**(rewritten_request({}, name="web") or {}), **edits}) == {
        **edits,
        "Entrypoint": ["e"],
        "Cmd": ["image-cmd"],
    }


def test_entrypoint_and_command_are_not_copied_into_a_label() -> None:
    assert "secret" not in str((rewritten_request({"Entrypoint": ["secret"], "Cmd": ["secret"]}) or {})["Labels"])


def test_the_settings_of_version_0_4_are_recognised() -> None:
    host = {"Binds": [MOUNT], "Dns": ["192.0.2.1", "172.17.0.1"], "DnsSearch": [DOMAIN]}
    names = {"Hostname": "web", "Domainname": "weave.local", "Labels": {"works.weave.hostname": "web"}}
    config = {"Entrypoint": ["/w/w", "e"], **names}
    assert stripped({**config, "HostConfig": host}) == {"Entrypoint": ["e"], "HostConfig": {"Dns": ["192.0.2.1"]}}
    assert own_resolver(parse_container({"Config": config, "HostConfig": host}), DOMAIN) == (["192.0.2.1"], [])


@given(
    st.recursive(
        st.none() | st.integers() | st.sampled_from(["/w/w", "ab", MOUNT, DOMAIN]),
        lambda inner: st.lists(inner, max_size=2) | st.dictionaries(st.sampled_from(["Dns", "Binds", "Cmd"]), inner),
        max_leaves=6,
    )
)
def test_arbitrary_request_or_changes_label_does_not_crash_stripping(value: object) -> None:
    for body in (
        {"Labels": {CHANGES_LABEL: json.dumps(value)}, "Entrypoint": value},
        {"Labels": value, "HostConfig": value},
    ):
        try:
            stripped(body)
        except DocumentError:
            continue


def test_resolv_conf_rewrite_is_reversible_and_idempotent() -> None:
    def effective_lines(text: str) -> list[str]:
        return [line for line in text.splitlines() if not line.startswith("#")]

    original = "# by Docker\nnameserver\t192.0.2.1\ndomain example\noptions ndots:2"
    rewritten = pointed(original, ["169.254.53.53"], [DOMAIN])
    assert effective_lines(rewritten) == ["nameserver 169.254.53.53", "search weave.local.", "options ndots:2"]
    assert effective_lines(restored(rewritten)) == effective_lines(original)
    assert restored(original) == original
    assert [pointed(text, ["169.254.53.53"], [DOMAIN]) for text in (rewritten, restored(rewritten))] == [
        rewritten,
        rewritten,
    ]
