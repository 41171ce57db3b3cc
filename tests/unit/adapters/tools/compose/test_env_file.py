"""Tests that only `COMPOSE_FILE` changes in a `.env`, however it was saved."""

import pytest

from adapters.tools.compose.env_file import plain_list, with_files

EDITS = {
    "": "COMPOSE_FILE=ours\n",
    "WORD=secret": "WORD=secret\nCOMPOSE_FILE=ours\n",
    "A=1\r\nB=\udcff\r\n": "A=1\r\nB=\udcff\r\nCOMPOSE_FILE=ours\r\n",
    "\ufeffCOMPOSE_FILE=a\r\nB=1": "\ufeffCOMPOSE_FILE=a:ours\r\nB=1",
    "export COMPOSE_FILE = 'a b' # why\n": "export COMPOSE_FILE = 'a b:ours' # why\n",
    'COMPOSE_FILE="${STAGE:-dev}.yml"': 'COMPOSE_FILE="${STAGE:-dev}.yml:ours"',
    "COMPOSE_FILE: a#b  # c\n": "COMPOSE_FILE: a#b:ours  # c\n",
    "# COMPOSE_FILE=a\nMY_COMPOSE_FILE=b\n": "# COMPOSE_FILE=a\nMY_COMPOSE_FILE=b\nCOMPOSE_FILE=ours\n",
    'KEY="a\\"\nCOMPOSE_FILE=b\n"\n': 'KEY="a\\"\nCOMPOSE_FILE=b\n"\nCOMPOSE_FILE=ours\n',
    "A=it's\nB=\nCOMPOSE_FILE=a\nC='\n'": "A=it's\nB=\nCOMPOSE_FILE=a:ours\nC='\n'",
    "COMPOSE_FILE=a\nCOMPOSE_FILE=b\n": "COMPOSE_FILE=a\nCOMPOSE_FILE=b:ours\n",
}


@pytest.mark.parametrize("before", EDITS, ids=ascii)
def test_an_edit_can_be_repeated_and_undone(before: str) -> None:
    after = EDITS[before]
    assert with_files(before, ":", "ours".__eq__, ["ours"]) == after
    assert with_files(after, ":", "ours".__eq__, ["ours"]) == after
    assert with_files(after, ":", "ours".__eq__, []) in (before, f"{before}\n")


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("WORD=a\nCOMPOSE_FILE=compose.yaml:/var/a-b_c.yaml\n", "compose.yaml:/var/a-b_c.yaml"),
        ("COMPOSE_FILE=$BASE:weave.yaml\n", None),
        ("COMPOSE_FILE='a.yaml'\n", None),
        ("COMPOSE_FILE=a.yaml # the main one\n", None),
        ("COMPOSE_FILE=a.yaml\nCOMPOSE_FILE=b.yaml\n", None),
        ('WORD="a\nCOMPOSE_FILE=a.yaml\n"\n', None),
        ("", None),
    ],
)
def test_only_a_literal_list_is_read_without_compose(text: str, expected: str | None) -> None:
    assert plain_list(text) == expected
