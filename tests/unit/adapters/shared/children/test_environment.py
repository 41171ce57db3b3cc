"""Tests that helper processes inherit no secrets."""

from adapters.shared.children.environment import helper_environment
from adapters.shared.etc_default_weave import SECRETS


def test_passwords_tokens_and_unknown_variables_are_withheld() -> None:
    needed = {"PATH": "/usr/bin", "WEAVE_RUNTIME_DIR": "/run/other", "LANG": ""}
    secrets = dict.fromkeys((*SECRETS, "WEAVE_ARGS", "AWS_SECRET_ACCESS_KEY"), "secret")
    assert helper_environment({**needed, **secrets}) == needed
