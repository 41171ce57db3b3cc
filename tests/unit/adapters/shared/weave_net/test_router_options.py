"""Tests parsing the command line of a Weave Net router. The tests of `weave import` translate a recorded one."""

import pytest

from adapters.shared.command_line import Failure
from adapters.shared.weave_net.router_options import RouterOptions


def test_flags_take_no_value_and_the_last_value_of_an_option_counts() -> None:
    options = RouterOptions(
        ["--no-dns", "host1", "-port", "1", "--port=7000", "--nickname", "-a", "--", "host2", "--mtu"]
    )
    assert options.peers == ["host1", "host2"]
    assert [options.value(name, "unset") for name in ("port", "nickname", "mtu", "name")] == ["7000", "-a", "", "unset"]
    assert (options.is_set("no-dns"), options.is_set("proxy")) == (True, False)


def test_another_router_gets_the_same_options_without_the_peers() -> None:
    options = RouterOptions(["-H", "unix:///w", "host1", "--no-dns", "--ipalloc-range", ""])
    assert options.arguments() == ["-H=unix:///w", "--no-dns=true", "--ipalloc-range="]


def test_allowing_one_unsupported_flag_does_not_allow_the_others() -> None:
    RouterOptions(["--expect-npc"]).check(allowed="expect-npc")
    with pytest.raises(Failure, match="--awsvpc"):
        RouterOptions(["--expect-npc", "--awsvpc"]).check(allowed="expect-npc")


def test_proxy_options_are_selected_with_their_paths_on_the_host() -> None:
    options = RouterOptions(["--port=7000", "--proxy", "--tlscert=/cert.pem", "--no-dns"])
    assert options.of_proxy(lambda path: f"/host{path}") == [
        "--tlscert=/host/cert.pem",
        "--proxy=true",
        "--plugin=false",
    ]
