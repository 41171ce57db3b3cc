"""Tests that TOML with too many dotted parts is refused, however it is written, and that other dots do not count."""

import tomllib

import pytest

from adapters.shared.bounded_toml import DOTS_MAX, KEY_PARTS_MAX, parse_toml

DOTS = ".a" * (DOTS_MAX + 1)
VALUES = (
    *(f"{quote}{DOTS}{quote}" for quote in ('"', "'", '"""', "'''")),
    f'"\\"{DOTS}\\\\"',
    f"'{DOTS}\\'",
    f'"""\n""\\"""{DOTS}\\\n#"""""',
    f"'''\n''{DOTS}\"'''''",
    '""',
    f"[1.5, # it's {DOTS}\n 2.5]",
)


@pytest.mark.parametrize("part", ["a", '"a,="', " '#' "])
@pytest.mark.parametrize("statement", ["KEY = 1.5", "[KEY]", "[[KEY]]", "x = {y = 0.5, KEY = 1}"])
def test_parts_of_a_key_are_limited(statement: str, part: str) -> None:
    assert parse_toml(statement.replace("KEY", ".".join([part] * KEY_PARTS_MAX)))
    with pytest.raises(ValueError, match="a dotted key has more than"):
        parse_toml(statement.replace("KEY", ".".join([part] * (KEY_PARTS_MAX + 1))))


def test_dots_of_all_lines_add_up() -> None:
    lines = [f"k{number}.a.b.c.d = 1" for number in range(DOTS_MAX // 4)]
    assert len(parse_toml("\n".join(lines))) == len(lines)
    with pytest.raises(ValueError, match=f"more than {DOTS_MAX} dots"):
        parse_toml("\n".join([*lines, "one.more = 1"]))


@pytest.mark.parametrize("value", VALUES, ids=range(len(VALUES)))
def test_strings_and_comments_do_not_count_and_hide_no_key(value: str) -> None:
    assert parse_toml(f"x = {value}") == tomllib.loads(f"x = {value}")
    with pytest.raises(ValueError, match="a dotted key"):
        parse_toml(f"x = {{y = {value}, z{'.a' * KEY_PARTS_MAX} = 1}}")


def test_comment_neither_counts_nor_opens_a_string() -> None:
    assert parse_toml(f"x = 1 # {DOTS}") == {"x": 1}
    with pytest.raises(ValueError, match="a dotted key"):
        parse_toml(f"# '''\nz{'.a' * KEY_PARTS_MAX} = 1")
