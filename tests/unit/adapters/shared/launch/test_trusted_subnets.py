"""Tests that a password encrypts the public subnets that a host has trusted in order to connect without one."""

from pathlib import Path
from types import SimpleNamespace

import pytest

from adapters.agent.lifecycle.startup import Start
from core.mesh.transports.allowed_transports import trusts
from core.types import HostPort
from tests.unit.adapters.shared.launch.starting_host import StartingHost

CAMPUS, RACK = "203.0.113.7", "10.1.0.7"
TRUSTED = "--trusted-subnets=203.0.113.0/24,10.1.0.0/16"


@pytest.fixture
def host(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> StartingHost:
    return StartingHost(tmp_path, monkeypatch, has_unit=True)


def unencrypted(start: Start) -> list[str]:
    sessions = (SimpleNamespace(remote=HostPort(address, 6783), by_old_password=False) for address in (CAMPUS, RACK))
    return [session.remote.host for session in sessions if trusts(start.settings.config, session)]


def test_password_encrypts_a_public_subnet_until_it_is_listed_again(host: StartingHost) -> None:
    host.launch(TRUSTED)
    changing = host.launch("--resume", "--password=new", "--old-password=none")
    assert unencrypted(changing) == [RACK]
    assert "203.0.113.0/24" in changing.settings.config.private_subnets
    assert unencrypted(host.launch("--resume", "--password=new")) == [RACK]
    host.power_off()
    assert unencrypted(host.start_unit()) == [RACK]
    host.launch()
    assert unencrypted(host.launch(TRUSTED)) == [CAMPUS, RACK]


def test_password_from_the_defaults_file_does_the_same(host: StartingHost) -> None:
    host.write_defaults(f"WEAVE_ARGS={TRUSTED}\n")
    host.start_unit()
    host.write_defaults(f"WEAVE_ARGS={TRUSTED}\nWEAVE_PASSWORD=new\n")
    assert unencrypted(host.start_unit()) == unencrypted(host.start_unit()) == [RACK]


def test_subnets_that_are_listed_with_a_password_stay_unencrypted(host: StartingHost) -> None:
    host.launch()
    assert unencrypted(host.launch(TRUSTED, "--password=new")) == unencrypted(host.launch("--resume")) == [CAMPUS, RACK]
