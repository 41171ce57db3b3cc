"""Every option of Weave Net's router works, or is refused with an alternative."""

from __future__ import annotations

import pytest

from adapters.shared.options.docker_plugin import PluginOptions, from_text
from adapters.shared.options.go_flags import REFUSED_FLAGS, REFUSED_VALUES, RefusedOption, closest, normalised
from adapters.shared.options.settings import parse
from adapters.shared.options.values import SettingsError

NAME = ("--name", "7e:21:4a:70:2f:45")
FLAGS, VALUES = ("--no-dns", "--tls"), ("--nickname", "--port", "-H")
WORKING = (
    *("--conn-limit=7", "--dns-domain=a.example.", "--dns-fallback-timeout=2s", "--dns-listen-address=10.0.0.1:53"),
    *("--dns-ttl=2", "--docker-api=", "--docker-bridge=docker1", "--host=10.0.0.1", "--hostname-from-label=l"),
    *("--hostname-match=(.*)", "--hostname-replacement=$1", "--http-addr=/run/w.sock", "--http-addr="),
    *("--ipalloc-default-subnet=10.32.1.0/24", "--ipalloc-init=seed=::1,::2", "--ipalloc-range=10.32.0.0/16"),
    *("--ipalloc-range=", "--iprange=10.32.0.0/16", "-iprange=10.32.0.0/16", "--log-level=debug"),
    *("--metrics-addr=0.0.0.0:6782", "--mtu=1400", "--name=::1", "-nickname=n", "--no-default-ipalloc"),
    *("--no-discovery", "--no-dns", "--no-fastdp", "--no-multicast-route", "--no-rewrite-hosts", "--no-restart"),
    *("--no-detect-tls", "--password=x", "--plugin", "--plugin=false", "--port=7000", "--proxy", "--proxy=false"),
    *("-H=unix:///run/x.sock", "--resolv-conf=/etc/resolv.conf", "--resume", "--rewrite-inspect", "--status-addr="),
    *("--trusted-subnets=10.0.0.0/8", "--weave-bridge=weave1", "--without-dns"),
)
"""Options with values that are none of their defaults, as §2.1 of the inventory lists them, and those of the script."""


@pytest.mark.parametrize("word", WORKING)
def test_what_works_is_taken_as_it_was_typed(word: str) -> None:
    parse((*NAME, word), {})


@pytest.mark.parametrize(("name", "advice"), sorted({**REFUSED_FLAGS, **REFUSED_VALUES}.items()))
def test_what_cannot_be_had_is_refused_with_what_to_do_unless_it_is_off(name: str, advice: str) -> None:
    word, off = (f"--{name}", f"--{name}=false") if name in REFUSED_FLAGS else (f"--{name}=x", f"--{name}=")
    with pytest.raises(SettingsError) as caught:
        parse((*NAME, word, "peer"), {})
    assert str(caught.value) == f"--{name}: {advice}"
    assert parse((*NAME, off, "peer"), {}).config.targets == ("peer",)


@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        ("--no-dns=true peer", "--no-dns peer"),
        ("--no-dns=f peer", "peer"),
        ("-nickname n -port=7", "--nickname n --port=7"),
        ("-H unix:///x -H=tcp://y:1", "-H unix:///x -H=tcp://y:1"),
        ("--nickname --no-dns=true", "--nickname --no-dns=true"),
        ("--nickname", "--nickname"),
        ("-- --no-dns=false -nickname", "-- --no-dns=false -nickname"),
        ("--awsvpc=0 --token= peer", "peer"),
        ("--unknown -x", "--unknown -x"),
    ],
)
def test_go_s_flags_become_those_of_argparse(typed: str, meant: str) -> None:
    assert normalised(typed.split(), FLAGS, VALUES) == meant.split()


def test_a_flag_is_true_or_false() -> None:
    with pytest.raises(RefusedOption, match="--tls=yes: must be true or false"):
        normalised(["--tls=yes"], FLAGS, VALUES)


def test_a_slip_of_the_pen_is_answered_with_what_may_have_been_meant() -> None:
    with pytest.raises(SettingsError, match=r"unrecognized arguments: --nikname \(did you mean --nickname\?\)"):
        parse((*NAME, "--nikname", "n"), {})
    with pytest.raises(SettingsError, match=r"unrecognized arguments: --zzz$"):
        parse((*NAME, "--zzz"), {})
    assert closest("stauts", ("status", "stop")) == "status"


def test_what_is_no_text_is_refused() -> None:
    with pytest.raises(SettingsError, match=r"a\\xff is not UTF-8"):
        parse((*NAME, "--nickname", "a\udcff"), {})


def test_zero_and_nothing_mean_the_default_as_in_weave_net() -> None:
    settings = parse((*NAME, "--mtu=0", "--host="), {"WEAVE_MTU": ""})
    assert (settings.config.mtu, settings.mtu_is_default, settings.host) == (1376, True, "")


def test_listeners_are_switched_off_by_an_empty_address() -> None:
    env = {"WEAVE_HTTP_ADDR": "", "WEAVE_STATUS_ADDR": ""}
    assert (parse(NAME, env).http, parse(NAME, env).status) == ("", "")
    assert parse((*NAME, "--status-addr=127.0.0.1:1"), env).status == "127.0.0.1:1"


def test_debugging_is_a_matter_of_the_environment_unless_a_level_is_named() -> None:
    assert [parse(NAME, {"WEAVE_DEBUG": value}).level for value in ("", "1")] == ["info", "debug"]
    assert parse((*NAME, "--log-level=error"), {"WEAVE_DEBUG": "1"}).level == "error"


def test_the_processes_beside_the_agent_log_at_its_level() -> None:
    settings = parse((*NAME, "--log-level=error", "--proxy", "--plugin"), {})
    assert settings.proxy is not None
    plugin = settings.of(PluginOptions)
    assert plugin is not None
    assert (settings.proxy.log_level, plugin.log_level) == ("error", "error")
    assert from_text(plugin.to_text()) == plugin
