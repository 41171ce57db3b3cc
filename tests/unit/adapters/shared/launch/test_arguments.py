"""Tests reading the arguments of `weave launch` as named options."""

import pytest

from adapters.shared.launch.arguments import DATA_DIR, RESUME, in_effect
from adapters.shared.options.go_flags import words_of
from adapters.shared.options.settings import launch_arguments


@pytest.mark.parametrize(
    ("args", "expected"),
    [
        (["-mtu", "1400", "host1", "--no-dns"], [("--mtu", "1400"), ("--no-dns", "")]),
        (["--iprange", "10.2.0.0/16"], [("--ipalloc-range", "10.2.0.0/16")]),
        (["--nickname=a=b", "-H", "unix:///w"], [("--nickname", "a=b"), ("-H", "unix:///w")]),
        (["--proxy", "--no-dns"], [("--proxy", ""), ("--no-dns", "")]),
    ],
)
def test_options_get_their_usual_name_and_only_their_own_value(
    args: list[str], expected: list[tuple[str, str]]
) -> None:
    assert [(option.name, option.value) for option in launch_arguments(args).options] == expected


def test_flag_is_not_set_by_false_or_by_the_value_of_another_option() -> None:
    assert launch_arguments(["-resume=true"]).is_on(RESUME)
    assert not launch_arguments(["--resume=false"]).is_on(RESUME)
    assert not launch_arguments(["--nickname", "resume"]).is_on(RESUME)


def test_removed_option_takes_its_value_along_and_the_others_keep_their_spelling() -> None:
    assert launch_arguments(["--data-dir", "/d", "-mtu", "1400", "--data-dir=/e"]).without(DATA_DIR).words == [
        "-mtu",
        "1400",
    ]


def test_variable_applies_unless_an_argument_overrides_it_or_it_is_empty_without_meaning() -> None:
    variables = {"WEAVE_PORT": "7000", "WEAVE_MTU": "", "WEAVE_HTTP_ADDR": "", "WEAVE_NO_FASTDP": "1"}
    options = in_effect(["--resume", "--port=8000", "--no-dns=false"], variables)
    assert words_of(options) == ["--port=8000", "--no-fastdp", "--http-addr="]
