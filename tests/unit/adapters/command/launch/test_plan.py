"""Tests how `weave launch` combines its arguments with the configuration that earlier launches saved."""

import os
from collections.abc import Callable
from pathlib import Path

import pytest

from adapters.command.launch import plan as plans
from adapters.command.launch import token
from adapters.command.launch.plan import Plan, plan_launch
from adapters.command.launch.token import JOINED, SECURE
from adapters.shared import etc_default_weave, saved_config, systemd_unit
from adapters.shared.agent_process import write_options
from adapters.shared.command_line import Failure
from adapters.shared.join_token import encode
from adapters.shared.journal_query import JOURNAL_FILE
from adapters.shared.launch import missing_config
from adapters.shared.options.settings import launch_arguments
from adapters.shared.password import split, stretched

Launcher = Callable[..., Plan]


@pytest.fixture
def launch(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Launcher:
    """A function that plans and saves a launch, without starting an agent."""
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("WEAVE_RUNTIME_DIR", str(tmp_path))
    directories = {"WEAVE_RUNTIME_DIR": str(tmp_path), "WEAVE_DATA_DIR": str(tmp_path)}

    def run(*args: str, password: str = "", **variables: str) -> Plan:
        plan = plan_launch(list(args), password, {**directories, "DOCKER_HOST": f"unix://{tmp_path}/none", **variables})
        plans.save(plan, encode(plan.token_password, "here") if plan.token_password else "")
        return plan

    return run


def test_resume_without_options_restores_the_whole_configuration(launch: Launcher) -> None:
    first = launch("host1", "--nickname", "me", "--container", "host2", password="secret", WEAVE_MTU="1300")
    for _ in range(2):
        plan = launch("--resume")
        assert (plan.key, plan.settings.config.mtu) == (first.key, 1300)
        assert plan.args == ["--nickname", "me", "--container", "--resume"]
        assert plan.launch.words[-2:] == ["host1", "host2"]


def test_resume_with_options_replaces_the_options_but_keeps_key_and_peers(launch: Launcher) -> None:
    first = launch("--nickname", "me", "host1", password="secret", WEAVE_MTU="1300")
    plan = launch("--resume", "--no-dns")
    assert (plan.key, plan.launch.words, plan.settings.mtu_is_default) == (first.key, ["--no-dns", "host1"], True)
    assert launch("--resume", password="other").key == stretched("other")


@pytest.mark.parametrize(("option", "password"), [(SECURE, ""), (JOINED, "secret")])
def test_a_host_with_a_token_stays_encrypted_until_an_explicit_change(
    launch: Launcher, tmp_path: Path, option: str, password: str
) -> None:
    first = launch(option, password=password)
    for args in ((), ("host1",), (SECURE, "host1"), ("--resume", "--no-dns")):
        plan = launch(*args)
        assert (plan.key, plan.token_password) == (first.key, first.token_password)
    assert (tmp_path / "token").stat().st_mode & 0o777 == 0o600

    assert launch(password="hunter2").token_password == ""
    assert not (tmp_path / "token").exists()
    assert launch().key == launch(SECURE).key == stretched("hunter2")
    launch(password="\0hunter2")
    assert launch().key is None


def test_a_saved_token_is_checked_only_before_it_is_shown(
    launch: Launcher, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    first = launch(JOINED, password="secret")
    with monkeypatch.context() as patch:
        patch.setattr("adapters.shared.saved_config.stretched", pytest.fail)
        assert launch("--resume").token_password == "secret"
    (tmp_path / "token").write_text(encode("of another network", "here"))
    launch("--resume")
    plan = launch(SECURE)
    assert (plan.key, plan.token_password) == (first.key, "")


def test_a_saved_token_is_checked_if_its_key_was_lost(launch: Launcher, tmp_path: Path) -> None:
    launch(JOINED, password="secret")
    (tmp_path / saved_config.KEY).unlink()
    assert launch(password="another").token_password == ""


def test_launch_without_resume_keeps_a_saved_password(launch: Launcher) -> None:
    key = launch(password="secret").key
    assert key is not None
    assert launch().key == key


def test_secure_option_with_peers_refuses_to_generate_a_password(launch: Launcher) -> None:
    with pytest.raises(Failure, match="which the other hosts do not have"):
        launch(SECURE, "host1")


@pytest.mark.parametrize(("file", "cause"), [("key", "is missing or damaged"), ("config.json", "with all options")])
def test_a_damaged_configuration_is_not_resumed(launch: Launcher, tmp_path: Path, file: str, cause: str) -> None:
    launch(password="secret")
    (tmp_path / file).write_text("{")
    with pytest.raises(Failure, match=cause):
        launch("--resume")


def test_resume_of_an_encrypted_host_without_a_saved_key_requires_the_password(
    launch: Launcher, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / JOURNAL_FILE).touch()
    write_options(tmp_path, ["--name", "::1", "host1"])
    monkeypatch.setattr(missing_config, "_has_overlay_firewall", lambda: True)
    with pytest.raises(Failure, match="its password was not saved"):
        launch("--resume")
    assert launch("--resume", password="secret").args == ["--name", "::1", "--resume"]


def test_a_configuration_that_cannot_be_saved_is_a_warning(
    launch: Launcher, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    first = launch(password="secret")
    (tmp_path / ".config.json.new").mkdir()
    launch("--no-dns", password="other")
    assert capsys.readouterr().err.startswith("WARNING: cannot save the configuration")
    assert saved_config.load(tmp_path).key == first.key


@pytest.mark.parametrize("option", ["--proxy=true", "--proxy", "--plugin=true"])
def test_resume_does_not_repeat_an_option_that_was_also_detected(launch: Launcher, option: str) -> None:
    launch(option)
    for _ in range(2):
        assert launch("--resume").args == [option, "--resume"]


def join_file(tmp_path: Path, command: str) -> list[str]:
    """Return the arguments that `--join-file` becomes, for a command with `TOKEN` in place of its token."""
    (tmp_path / "join").write_text(command.replace("TOKEN", encode("secret", "192.0.2.1")))
    args = token.expanded(["--join-file", str(tmp_path / "join")], {}, with_peer=True, mark=True, with_options=True)
    return split(args, {})[1]


@pytest.mark.parametrize(
    "command",
    [
        "weave launch --network-range=172.30.0.0/16 --mtu=1300 --join TOKEN\n",
        "echo TOKEN | sudo weave launch --network-range=172.30.0.0/16 --mtu=1300 --join-file /dev/stdin\n",
        "# weave launch --port=1\r\nsudo weave launch --network-range 172.30.0.0/16 \\\r\n  --join TOKEN -mtu 1300\r\n",
        "ssh host2 'weave launch --network-range=172.30.0.0/16\n--mtu=1300 --no-dns --join TOKEN'",
    ],
)
def test_the_options_in_a_join_file_are_used_and_saved(launch: Launcher, tmp_path: Path, command: str) -> None:
    for plan in (launch(*join_file(tmp_path, command), password="secret"), launch("--resume")):
        assert (plan.settings.config.network_range, plan.settings.config.mtu) == ("172.30.0.0/16", 1300)
        assert plan.launch.words == ["--network-range=172.30.0.0/16", "--mtu=1300", "192.0.2.1"]


def test_the_command_line_variables_and_defaults_file_win_over_a_join_file(
    launch: Launcher, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    options = "--port=7000 --mtu=1300 --dns-domain=a.local --ipalloc-range=10.9.0.0/16 --share-labels=a"
    args = join_file(tmp_path, f"weave launch {options} --join TOKEN")
    plan = launch("--iprange=10.8.0.0/16", *args, "--share-labels=", password="secret", WEAVE_MTU="1200")
    assert plan.args == ["--port=7000", "--dns-domain=a.local", "--iprange=10.8.0.0/16", "192.0.2.1", "--share-labels="]

    monkeypatch.setattr(etc_default_weave, "FILE", tmp_path / "defaults")
    (tmp_path / "defaults").write_text("WEAVE_ARGS=--dns-domain b.local\nWEAVE_PORT=7001\n")
    kept = plans._not_set_otherwise(launch_arguments(options.split()), etc_default_weave.read(), {})
    assert [option.name for option in kept] == ["--mtu", "--ipalloc-range", "--share-labels"]


def test_hole_punching_needs_a_password(launch: Launcher) -> None:
    with pytest.raises(Failure, match="--hole-punching needs a password, because"):
        launch("--hole-punching")
    assert launch("--hole-punching", password="secret").settings.config.punches_holes
    assert launch("--resume").settings.config.punches_holes


def test_hole_punching_may_get_its_password_from_a_customised_unit(
    launch: Launcher, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Only the agent sees such a password, and it refuses the option if there is none."""
    unit = systemd_unit.Unit("weave.service", is_enabled=True, is_starting=False, is_inactive=True, pid=0)
    monkeypatch.setattr(systemd_unit, "find", lambda _: unit)
    monkeypatch.setattr(systemd_unit, "has_other_environment", lambda: True)
    monkeypatch.setattr(etc_default_weave, "FILE", tmp_path / "defaults")
    assert launch("--hole-punching").settings.config.punches_holes
