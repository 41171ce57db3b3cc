"""Tests when `weave token` and `weave invite` print a join command, and what the agent learns of an invitation."""

import re

import pytest

from adapters.command.common import UsageError
from adapters.command.launch import token
from adapters.command.launch.join_commands import invite_command, token_command
from adapters.shared import agent_process, saved_config
from adapters.shared.command_line import Failure
from adapters.shared.password import fingerprints, stretched
from adapters.shared.saved_config import Encryption, Launch, SavedConfig
from tests.unit.adapters.command.fake_servers import FakeHost

PASSWORD, ADDRESS = "correct horse", "192.0.2.1"
KEY = stretched(PASSWORD)
TOKEN = token.encode(PASSWORD, ADDRESS)


@pytest.fixture
def host(fake_host: FakeHost) -> FakeHost:
    """A running host that was launched with a token."""
    launch = Launch(["--name=::1", "--docker-api="], [], {}, "/", has_key=True, resume=False)
    saved_config.update(fake_host.data, lambda _: SavedConfig(launch, Encryption.REQUIRED, True, KEY, TOKEN))
    agent_process.write_pid(fake_host.runtime)
    fake_host.agent.responses["GET /key-fingerprints"] = fingerprints(KEY)
    return fake_host


def test_token_is_printed_only_while_the_agent_has_its_password(host: FakeHost) -> None:
    assert token_command([ADDRESS]) == f"weave launch --join {TOKEN}\n"
    host.agent.responses["GET /key-fingerprints"] = fingerprints(bytes(len(KEY)))
    with pytest.raises(Failure, match="its password has changed"):
        token_command([ADDRESS])


def test_agent_gets_only_the_id_and_the_terms_of_an_invitation(host: FakeHost) -> None:
    assert invite_command(["--expires=1h30m", "--reusable", ADDRESS], "").startswith("weave launch --join ")
    (request,) = host.agent.changes
    assert re.fullmatch("PUT /invitations/[0-9a-f]+ lifetime-ms=5400000&reusable=true", request)


def test_an_invitation_says_what_a_member_can_do(host: FakeHost, capsys: pytest.CaptureFixture[str]) -> None:
    invite_command([ADDRESS], "")
    assert capsys.readouterr().err.startswith("Every member is an administrator")


def test_listing_the_invitations_creates_none(host: FakeHost) -> None:
    host.agent.responses["GET /invitations"] = "none\n"
    assert invite_command(["--list"], "") == "none\n"
    assert host.agent.changes == []


@pytest.mark.parametrize("lifetime", ["", "0s", "10", "1w", "1,5h", "-1h", "999999999d"])
def test_invalid_lifetime_creates_no_invitation(fake_host: FakeHost, lifetime: str) -> None:
    error, message = (Failure, "--expires needs a duration") if lifetime else (UsageError, "--expires is empty")
    with pytest.raises(error, match=message):
        invite_command([f"--expires={lifetime}", ADDRESS], "")
    assert fake_host.agent.changes == []


@pytest.mark.parametrize(
    ("address", "password", "message"),
    [(ADDRESS, "wrong", "not the network's password"), ("a b", PASSWORD, "must be HOST")],
)
def test_wrong_password_or_address_creates_no_invitation(
    host: FakeHost, address: str, password: str, message: str
) -> None:
    with pytest.raises(Failure, match=message):
        invite_command([address], password)
    assert host.agent.changes == []
