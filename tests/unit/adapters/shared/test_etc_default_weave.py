"""Tests the parser for `/etc/default/weave`. `tests/docker/test_saved_config.py` compares it with systemd's."""

import pytest

from adapters.shared.etc_default_weave import Defaults
from tests.unit.adapters.shared.etc_default_weave_samples import LOSE_THE_PASSWORD, TOKEN, WORK


@pytest.mark.parametrize(("text", "cause"), LOSE_THE_PASSWORD.items(), ids=range(len(LOSE_THE_PASSWORD)))
def test_line_that_would_lose_the_password_is_reported_without_the_secret(text: str, cause: str) -> None:
    (problem,) = Defaults(text).problems()
    assert "/etc/default/weave" in problem
    assert cause in problem
    assert "hunter2" not in problem
    assert TOKEN not in problem


@pytest.mark.parametrize(("text", "password"), WORK.items(), ids=range(len(WORK)))
def test_valid_environment_file_is_parsed_without_problems(text: str, password: str) -> None:
    assert Defaults(text).problems() == []
    assert Defaults(text).variables["WEAVE_PASSWORD"] == password


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        ("host1 # the first host", ["host1"]),
        ("--no-dns #host2", ["--no-dns"]),
        ('"host1 --port 7000" # the first host', ["host1", "--port", "7000"]),
        ("--nickname #1 host1", ["--nickname", "#1", "host1"]),
    ],
)
def test_a_trailing_comment_does_not_become_peers(value: str, expected: list[str]) -> None:
    defaults = Defaults(f"WEAVE_ARGS={value}\n")
    assert defaults.without_comment(defaults.arguments, ("--nickname", "--port")) == expected


@pytest.mark.parametrize("line", ["WEAVE_PASSWORD={}", "WEAVE_OLD_PASSWORD='{}'", 'WEAVE_ARGS="--password {} host1"'])
@pytest.mark.parametrize(("password", "cause"), [("hunter\xa02", "invisible"), ("huntere\u0301", "decomposed")])
def test_password_that_looks_like_another_gets_a_warning(line: str, password: str, cause: str) -> None:
    (warning,) = Defaults(line.format(password)).warnings()
    assert cause in warning
    assert "hunter" not in warning
    assert Defaults(line.format("hunter\xe9")).warnings() == []


@pytest.mark.parametrize(
    "line",
    [
        "WEAVE_ARGS=host1 # --old-password none",
        "WEAVE_ARGS=host1 #before: --password=hunter2",
        'WEAVE_ARGS="host1" # --password-file /etc/hunter2',
        f"WEAVE_ARGS=host1 # {TOKEN}",
        "WEAVE_PASSWORD= # hunter2",
        'WEAVE_OLD_PASSWORD="" # hunter2',
    ],
)
def test_comment_that_admits_hosts_is_reported_without_its_text(line: str) -> None:
    (problem,) = Defaults(f"{line}\n").problems()
    assert "systemd does not remove the comment" in problem
    assert "hunter2" not in problem
    assert TOKEN not in problem


@pytest.mark.parametrize(
    "text",
    [
        "WEAVE_PASSWORD=#hunter2",
        "WEAVE_PASSWORD = #hunter2",
        "WEAVE_PASSWORD='# hunter2'",
        "WEAVE_PASSWORD=\n# a comment",
        "WEAVE_PASSWORD= # replaced below\nWEAVE_PASSWORD=hunter2",
        "WEAVE_ARGS=--nickname #1 --password hunter2",
        "WEAVE_ARGS=--password #hunter2 --old-password none # the password is changing",
    ],
)
def test_number_sign_in_a_value_is_no_comment(text: str) -> None:
    assert Defaults(text).problems() == []
