"""Tests which arguments `weave set-password` accepts and rejects."""

from pathlib import Path

import pytest

from adapters.command.launch import token
from adapters.command.launch.set_password import set_password
from adapters.shared.command_line import Failure
from adapters.shared.password import split

TOKEN = token.encode("old", "host1")


@pytest.mark.parametrize(
    ("args", "variable"), [([], TOKEN), (["--old-password", TOKEN], ""), ([f"--old-password={TOKEN}"], "")]
)
def test_token_is_accepted_as_the_old_password(args: list[str], variable: str) -> None:
    env = {"WEAVE_PASSWORD": "new", "WEAVE_OLD_PASSWORD": variable}
    assert split(token.expanded(args, env, with_peer=True), env) == ("new\0old", [])


def test_unset_password_variable_does_not_remove_the_password(tmp_path: Path) -> None:
    with pytest.raises(Failure, match="set WEAVE_PASSWORD to the new password"):
        set_password(tmp_path, "")
