"""Tests the managed Docker plugin's init process: `docker plugin set` settings, and restarts of its two children."""

import subprocess
import sys
import threading
from pathlib import Path

import pytest

from adapters.docker_plugin import managed_plugin
from adapters.shared.options.docker_plugin import PluginOptions
from adapters.shared.options.settings import parse as parse_agent
from adapters.shared.options.settings import with_default_metrics
from adapters.shared.options.values import SettingsError


@pytest.fixture(autouse=True)
def host(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "etc").mkdir()
    (tmp_path / "etc/machine-id").write_text("0123456789abcdef0123456789abcdef\n")
    (tmp_path / "etc/hostname").write_text("host7\n")
    monkeypatch.setattr(managed_plugin, "HOST", tmp_path)
    monkeypatch.setattr(managed_plugin, "SOCKET", str(tmp_path / "plugins/weave.sock"))


def test_plugin_settings_are_translated_to_agent_options() -> None:
    env = {"LOG_LEVEL": "warning", "IPALLOC_RANGE": "10.99.0.0/16", "EXTRA_ARGS": "--name ::1 --port 7000 'a b'"}
    settings = parse_agent(managed_plugin.agent_args(env), {"WEAVE_MTU": "1400"})
    assert settings.level == "warning"
    assert str(settings.config.universe) == "10.99.0.0/16"
    assert (settings.config.peer, settings.config.port, settings.config.mtu) == ("00:00:00:00:00:01", 7000, 1400)
    assert settings.config.nickname == "host7"
    assert settings.config.targets == ("a b",)
    assert settings.proxy is None
    assert settings.of(PluginOptions) is None
    assert with_default_metrics(settings).metrics == "0.0.0.0:6782"


def test_empty_plugin_settings_use_defaults_and_a_bad_log_level_is_rejected() -> None:
    env = {"LOG_LEVEL": "", "IPALLOC_RANGE": "", "EXTRA_ARGS": "", "WEAVE_MULTICAST": ""}
    settings = parse_agent(managed_plugin.agent_args(env), {})
    assert settings.level == "info"
    assert settings.range_is_default
    assert not managed_plugin.driver_options(env, 3).multicast
    with pytest.raises(SettingsError):
        parse_agent(managed_plugin.agent_args({"LOG_LEVEL": "loud"}), {})
    assert managed_plugin.driver_options({"LOG_LEVEL": "loud"}, 3).log_level == "info"


def test_peer_name_is_derived_from_the_hosts_machine_id(tmp_path: Path) -> None:
    args = managed_plugin.agent_args({})
    name = args[args.index("--name") + 1]
    (tmp_path / "etc/machine-id").write_text("another\n")
    assert name not in managed_plugin.agent_args({})


def test_driver_has_global_scope_discovers_peers_and_uses_the_docker_socket() -> None:
    options = managed_plugin.driver_options({"WEAVE_MULTICAST": "1"}, 3)
    (driver,) = options.drivers
    assert (driver.name, driver.scope) == ("weave", "global")
    assert options.find_peers
    assert options.multicast
    assert options.docker.endswith("/run/docker.sock")


def test_crashed_child_process_is_restarted_until_shutdown(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(managed_plugin, "RESTART_S", 0.01)
    shutdown = threading.Event()
    started: list[subprocess.Popen[bytes]] = []

    def start() -> subprocess.Popen[bytes]:
        code = "import sys; sys.exit(1)" if len(started) < 2 else "import time; time.sleep(100)"
        started.append(subprocess.Popen((sys.executable, "-S", "-c", code)))
        if len(started) == 3:
            shutdown.set()
        return started[-1]

    managed_plugin.keep_running("it", start, shutdown)
    assert [process.returncode for process in started] == [1, 1, -15]


@pytest.mark.parametrize("env", [{"EXTRA_ARGS": "--name '"}, {"WEAVE_PASSWORD": "x" * 5000}])
def test_invalid_extra_args_or_password_fails_plugin_startup(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], env: dict[str, str]
) -> None:
    for name, value in env.items():
        monkeypatch.setenv(name, value)
    assert managed_plugin.main() == 1
    assert "invalid WEAVE_PASSWORD or EXTRA_ARGS" in capsys.readouterr().err
