"""Tests the arguments of `weave lock`, `unlock` and `revoke`."""

import pytest

from adapters.command import membership
from adapters.command.common import UsageError
from tests.unit.adapters.command.fake_servers import FakeHost


@pytest.mark.parametrize(
    ("args", "keeps"), [("h7", "false"), ("h7 --keep-invitation", "true"), ("--keep-invitation h7", "true")]
)
def test_revoke_keeps_the_invitation_only_on_request(fake_host: FakeHost, args: str, keeps: str) -> None:
    fake_host.agent.responses["POST /revocations"] = "h7 is revoked\n"
    assert membership.revoke(args.split()) == "h7 is revoked\n"
    assert fake_host.agent.changes == [f"POST /revocations host=h7&keep-invitation={keeps}"]


@pytest.mark.parametrize(
    ("option", "route", "form"),
    [
        ("--force", "/revocations", "&keep-invitation=false&force=true"),
        ("--acknowledge", "/revocations/acknowledgements", ""),
    ],
)
def test_revoke_is_forced_or_acknowledged(fake_host: FakeHost, option: str, route: str, form: str) -> None:
    fake_host.agent.responses[f"POST {route}"] = "done\n"
    membership.revoke([option, "h7"])
    assert fake_host.agent.changes == [f"POST {route} host=h7{form}"]


@pytest.mark.parametrize(
    "args",
    [
        ["revoke", "--acknowledge", "--force", "h7"],
        ["lock", "h7"],
        ["unlock", "h7"],
        ["revoke"],
        ["revoke", ""],
        ["revoke", "h7", "h8"],
        ["revoke", "--keep"],
    ],
)
def test_invalid_arguments_change_nothing(fake_host: FakeHost, args: list[str]) -> None:
    with pytest.raises(UsageError):
        getattr(membership, args[0])(args[1:])
    assert fake_host.agent.changes == []
