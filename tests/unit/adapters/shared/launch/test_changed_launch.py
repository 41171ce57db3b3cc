"""`weave set` changes the options that it names, in any spelling, and nothing else."""

import shlex

import pytest

from adapters.shared.command_line import Failure
from adapters.shared.launch.changed_launch import changed_launch, parse_change
from adapters.shared.saved_config import Launch

FOUND = ["--proxy=true", "--plugin=true"]


def changed(words: str, args: str, **variables: str) -> Launch:
    launch = Launch(shlex.split(words), FOUND, variables, "/", has_key=False, resume=False)
    return changed_launch(launch, parse_change(shlex.split(args), "/home"), "/var/lib/weave")


@pytest.mark.parametrize(
    ("words", "args", "expected"),
    [
        ("host1 --mtu 1300 --no-dns host2", "--mtu=1200", "--no-dns --mtu=1200 host1 host2"),
        ("-mtu 1300 -no-dns", "--unset mtu", "-no-dns"),
        ("--mtu=1300 --no-dns --ephemeral", "--unset=--mtu --unset no-dns,ephemeral", ""),
        ("--iprange 10.2.0.0/16", "--ipalloc-range 10.3.0.0/16", "--ipalloc-range 10.3.0.0/16"),
        ("--no-dns --nickname no-dns", "--no-dns=false", "--nickname no-dns"),
        ("--proxy host1", "--no-dns", "--proxy --no-dns host1"),
        ("-H unix:///a -Hunix:///b", "-H unix:///c -H unix:///d", "-H unix:///c -H unix:///d"),
        ("--nickname 'a b'", "--http-addr ''", "--nickname 'a b' --http-addr ''"),
        ("", "--record sub/../file", "--record=/home/file"),
        ("--no-restart", "--no-restart --no-dns", "--no-restart --no-dns"),
    ],
)
def test_only_the_named_options_change(words: str, args: str, expected: str) -> None:
    assert changed(words, args).words == shlex.split(expected)


def test_the_equivalent_variable_and_outdated_detections_are_dropped() -> None:
    assert changed("", "--unset mtu", WEAVE_MTU="1300", WEAVE_PORT="7000").variables == {"WEAVE_PORT": "7000"}
    assert changed("", "--unset record", WEAVE_RECORD="/file").variables == {}
    assert changed("", "--no-dns").found == FOUND
    assert changed("", "--unset plugin").found == ["--proxy=true"]
    assert changed("", "--docker-api=").found == []


@pytest.mark.parametrize(
    ("args", "cause"),
    [
        ("host2", "weave connect"),
        ("--secure", "weave set-password"),
        ("--unset password", "weave set-password"),
        ("--resume", "always resumes"),
        ("--node=a", "manifest"),
        ("--unset mut", r"did you mean --mtu\?"),
        ("--unset", "requires the name of an option"),
        ("--mtu 1200 --unset mtu", "both set and unset"),
        ("--no-restart", "weave stop && weave launch --resume --no-dns --no-restart --mtu=1300$"),
        ("--data-dir /other", "copy the contents of /var/lib/weave"),
    ],
)
def test_what_cannot_be_set_is_refused_with_the_alternative(args: str, cause: str) -> None:
    with pytest.raises(Failure, match=cause):
        changed("--no-dns host1", args, WEAVE_MTU="1300")
