"""Tests what `weave launch` reports while an agent is running."""

import os

import pytest

from adapters.command.launch.start import launch
from adapters.shared import agent_process, saved_config
from adapters.shared.password import fingerprints
from adapters.shared.saved_config import Launch, SavedConfig
from tests.unit.adapters.command.fake_servers import FakeHost, Refusal

pytestmark = pytest.mark.skipif(os.getuid() != 0, reason="only root may launch")
OPTIONS = "--name=::1 --docker-api= --mtu 1300"
SAME = "weave is already running with these options.\n"


@pytest.fixture
def host(fake_host: FakeHost) -> FakeHost:
    saved = Launch(OPTIONS.split(), [], {"WEAVE_DATA_DIR": str(fake_host.data)}, "/", has_key=False, resume=False)
    saved_config.update(fake_host.data, lambda _: SavedConfig(saved))
    agent_process.write_pid(fake_host.runtime)
    fake_host.agent.responses["GET /key-fingerprints"] = fingerprints(None)
    fake_host.agent.responses["GET /peers"] = {"Router": {"Targets": ["192.0.2.1"]}}
    return fake_host


@pytest.mark.parametrize(
    ("args", "password", "ending"),
    [
        (OPTIONS, "", SAME),
        ("--resume", "", SAME),
        (f"{OPTIONS} 192.0.2.1:6783", "", SAME),
        (f"{OPTIONS} 192.0.2.1:7000", "", "run: weave connect 192.0.2.1:7000\n"),
        ("-mtu=1300 --docker-api= --name ::1 --port 6783 --no-dns=false 192.0.2.1", "", SAME),
        (f"{OPTIONS} --backup-relay --mtu 1200", "", "run: weave set --mtu 1300 --backup-relay --mtu 1200\n"),
        (
            "--name=::1 --docker-api= --nickname=a",
            "",
            "--nickname, --mtu; to apply that, run: weave set --nickname=a --unset mtu\n",
        ),
        (f"{OPTIONS} --no-restart", "", "run: weave set --no-restart\n"),
        (f"{OPTIONS} 192.0.2.1 192.0.2.2", "", "run: weave connect 192.0.2.2\n"),
        (OPTIONS, "correct horse", "use 'weave set-password'\n"),
    ],
)
def test_a_repeated_launch_names_each_difference_with_its_command(
    host: FakeHost, capsys: pytest.CaptureFixture[str], args: str, password: str, ending: str
) -> None:
    assert launch(args.split(), password) == 3
    out, err = capsys.readouterr()
    assert (out, host.agent.changes) == ("", [])
    assert err.endswith(ending)
    assert len(err.splitlines()) == (1 if ending == SAME else 2)


def test_an_agent_that_does_not_respond_is_not_said_to_have_the_options(
    host: FakeHost, capsys: pytest.CaptureFixture[str]
) -> None:
    host.agent.responses["GET /peers"] = Refusal(503, "it is starting")
    assert launch([*OPTIONS.split(), "192.0.2.1"], "") == 3
    assert "its options could not be compared" in capsys.readouterr().err
