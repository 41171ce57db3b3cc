"""Every option of Weave Net's router works, or is refused with an alternative."""

import pytest

from adapters.shared.options.docker_plugin import PluginOptions, from_text
from adapters.shared.options.go_flags import (
    REFUSED_FLAGS,
    REFUSED_VALUES,
    RefusedOption,
    closest,
    for_argparse,
)
from adapters.shared.options.settings import launch_arguments, parse
from adapters.shared.options.values import SettingsError

NAME = ("--name", "7e:21:4a:70:2f:45")
FLAGS = ("--no-dns", "--tls")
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
"""The options of Weave Net's router and of its `weave` script, with non-default values."""


@pytest.mark.parametrize("arg", WORKING)
def test_supported_weave_net_option_is_accepted(arg: str) -> None:
    parse((*NAME, arg), {})


@pytest.mark.parametrize(("name", "advice"), sorted({**REFUSED_FLAGS, **REFUSED_VALUES}.items()))
def test_unsupported_option_is_rejected_with_advice_unless_disabled(name: str, advice: str) -> None:
    arg, off = (f"--{name}", f"--{name}=false") if name in REFUSED_FLAGS else (f"--{name}=x", f"--{name}=")
    with pytest.raises(SettingsError) as caught:
        parse((*NAME, arg, "peer"), {})
    assert str(caught.value) == f"--{name}: {advice}"
    assert parse((*NAME, off, "peer"), {}).config.targets == ("peer",)


@pytest.mark.parametrize(
    ("command_line", "expected"),
    [
        ("--no-dns=true peer", "--no-dns peer"),
        ("--no-dns=f peer", "peer"),
        ("-nickname n -port=7", "--nickname n --port=7"),
        ("-H unix:///x -H=tcp://y:1", "-H unix:///x -H=tcp://y:1"),
        ("--nickname --no-dns=true", "--nickname --no-dns=true"),
        ("--nickname", "--nickname"),
        ("-- --no-dns=false -nickname", "-- --no-dns=false -nickname"),
        ("--awsvpc=0 --token= peer", "peer"),
        ("--proxy peer -plugin false -Hunix:///x", "--proxy=true peer --plugin false -H=unix:///x"),
        ("--unknown -x", "--unknown -x"),
    ],
)
def test_go_style_flags_are_normalised_for_argparse(command_line: str, expected: str) -> None:
    assert for_argparse(launch_arguments(command_line.split()), FLAGS) == expected.split()


def test_boolean_flag_rejects_a_non_boolean_value() -> None:
    with pytest.raises(RefusedOption, match="--tls=yes: must be true or false"):
        for_argparse(launch_arguments(["--tls=yes"]), FLAGS)


def test_misspelled_option_gets_a_did_you_mean_suggestion() -> None:
    with pytest.raises(SettingsError, match=r"unrecognized arguments: --nikname \(did you mean --nickname\?\)"):
        parse((*NAME, "--nikname", "n"), {})
    with pytest.raises(SettingsError, match=r"unrecognized arguments: --zzz$"):
        parse((*NAME, "--zzz"), {})
    assert closest("stauts", ("status", "stop")) == "status"


def test_argument_that_is_not_utf8_is_rejected() -> None:
    with pytest.raises(SettingsError, match=r"a\\xff is not UTF-8"):
        parse((*NAME, "--nickname", "a\udcff"), {})


def test_zero_mtu_and_empty_values_select_the_defaults_as_in_weave_net() -> None:
    settings = parse((*NAME, "--mtu=0", "--host="), {"WEAVE_MTU": ""})
    assert (settings.config.mtu, settings.mtu_is_default, settings.host) == (1376, True, "")


def test_empty_address_disables_the_http_and_status_listeners() -> None:
    env = {"WEAVE_HTTP_ADDR": "", "WEAVE_STATUS_ADDR": ""}
    assert (parse(NAME, env).http, parse(NAME, env).status) == ("", "")
    assert parse((*NAME, "--status-addr=127.0.0.1:1"), env).status == "127.0.0.1:1"


def test_weave_debug_enables_debug_logging_unless_log_level_is_set() -> None:
    assert [parse(NAME, {"WEAVE_DEBUG": value}).level for value in ("", "1")] == ["info", "debug"]
    assert parse((*NAME, "--log-level=error"), {"WEAVE_DEBUG": "1"}).level == "error"


def test_helper_processes_inherit_the_agents_log_level() -> None:
    settings = parse((*NAME, "--log-level=error", "--proxy", "--plugin"), {})
    assert settings.proxy is not None
    plugin = settings.of(PluginOptions)
    assert plugin is not None
    assert (settings.proxy.log_level, plugin.log_level) == ("error", "error")
    assert from_text(plugin.to_text()) == plugin
