"""Tests the agent's systemd unit under a real systemd: launch, upgrade, crash and reboot."""

import json
import time

import pytest

from tests.docker.systemd_agent import NAME, NO_DOCKER, OPTIONS, is_enabled, launch, reboot, report, targets
from tests.docker.systemd_agent import host as host
from tests.docker.systemd_host import DOCKER, NEEDS, SystemdHost, eventually
from tests.support.busybox import busybox_image

pytestmark = NEEDS
UNIT_0_1_0 = """
[Service]
Type=notify
EnvironmentFile=-/etc/default/weave
ExecStart=weave agent $WEAVE_ARGS
Restart=on-failure
RestartSec=2
TimeoutStopSec=30
StateDirectory=weave
[Install]
WantedBy=multi-user.target
"""
"""The unit of version 0.1.0, which users copied to /etc/systemd/system."""


def test_reboot_restores_options_peers_containers_and_dns(host: SystemdHost) -> None:
    host.run("systemctl", "enable", "--now", "docker.service", "docker.socket")
    host("docker", "import", "-", "busybox", data=busybox_image())
    args = (*OPTIONS, "--nickname", 'the shop\'s "first" $HOST %n', "--password", "correct horse", "198.18.0.2")
    launch(host, *args, env=("WEAVE_MTU=1300",))
    host.run("sh", "-c", "eval $(weave env); docker run -d --restart=always --name web busybox sleep 10000")
    container = host.run("weave", "ps", "web")
    assert "10.32.0.1/12" in container
    privileges = host.run("grep", "-E", "^(CapBnd|NoNewPrivs|Seccomp):", f"/proc/{host.agent()}/status").split()
    assert privileges == ["CapBnd:", "0000008000a834e3", "NoNewPrivs:", "1", "Seccomp:", "2"]
    host.run("weave", "connect", "198.18.0.3")
    host.run("weave", "forget", "198.18.0.2")
    before = report(host)

    show = ("docker", "exec", "web", "ip", "address", "show", "dev", "ethwe")
    for holder in ("systemd", "the daemon"):
        if holder == "the daemon":
            # There is no socket yet when the agent starts.
            host.run("systemctl", "disable", "docker.socket")
            unit = DOCKER["docker.service"].replace("Requires=docker.socket\n", "")
            host.add_unit("docker.service", unit.replace("fd://", "unix:///run/docker.sock"))
        reboot(host)
        eventually(lambda: "10.32.0.1/12" in host.run(*show))
        assert "mtu 1300" in host.run(*show)
        assert "10.32.0.1/12" in host.run("weave", "ps", "web")
        assert host.run("weave", "dns-lookup", "web") == "10.32.0.1"
    assert {name: report(host)[name] for name in ("Name", "NickName", "Encryption")} == {
        name: before[name] for name in ("Name", "NickName", "Encryption")
    }
    assert targets(host) == ["198.18.0.3"]
    files = [path for path in (host.disk / "etc").rglob("*") if path.is_file() and not path.is_symlink()]
    assert not any(b"horse" in file.read_bytes() for file in files), "only the derived key is kept"
    assert {path.stat().st_mode & 0o777 for path in (host.disk / "etc/weave").iterdir()} == {0o600}

    again = host.do("weave", "launch", *args, env=("WEAVE_MTU=1300",))
    assert (again.returncode, again.stdout.strip()) == (0, host.agent()), "a script that launches at boot succeeds"
    for other, advice in (
        ((*args, "--no-dns"), "run: weave set --no-dns --unset mtu\n"),
        (args[:-1], "run: weave set --unset mtu\n"),
        ((*args, "--password", "battery"), "use 'weave set-password'\n"),
    ):
        result = host.do("weave", "launch", *other)
        assert (result.returncode, result.stdout) == (3, "")
        assert result.stderr.startswith("weave is already running, but not with these options")
        assert advice in result.stderr


def test_systemd_restarts_a_killed_agent_and_weave_stop_disables_the_unit(host: SystemdHost) -> None:
    first = launch(host, *NO_DOCKER)
    repeated = host.do("weave", "launch", *NO_DOCKER)
    assert repeated.returncode == 3, "a repeated manual launch is an error"
    assert repeated.stderr == "weave is already running with these options.\n"
    host.run("kill", "-9", first)
    eventually(lambda: host.agent() not in ("0", first))
    assert launch(host, *NO_DOCKER) == host.agent()
    assert launch(host, *NO_DOCKER, "--resume") == host.agent()
    assert host.do("weave", "stop").returncode == 0
    assert not is_enabled(host)
    assert host.processes() == {}
    assert list((host.disk / "etc/weave").iterdir()) == []
    launch(host, *NO_DOCKER, "--nickname", "other")
    assert "has two passwords" in host.run("weave", "set-password", "--password=new", "--old-password=none")
    reboot(host)
    assert report(host)["NickName"] == "other"
    assert "the password is being changed" in host.run("weave", "status")
    assert "has no password" in host.run("weave", "set-password", "--password=none")
    host.run("weave", "reset")
    assert not is_enabled(host)
    assert host.agent() == "0"


def test_failed_launch_reports_the_cause_and_keeps_the_previous_configuration(host: SystemdHost) -> None:
    wrong = (*NO_DOCKER, "--host", "198.18.0.77")
    result = host.do("weave", "launch", *wrong)
    assert (result.returncode, result.stdout) == (1, "")
    assert "198.18.0.77" in result.stderr
    assert not is_enabled(host)
    launch(host, *NO_DOCKER)
    host.run("systemctl", "stop", "weave")
    assert host.do("weave", "launch", *wrong).returncode == 1
    reboot(host)
    assert host.do("weave", "launch", *NO_DOCKER).returncode == 0, "the previous launch options are kept"


@pytest.mark.nightly("restarts real agents many times")
def test_no_restart_option_runs_the_agent_outside_the_systemd_unit(host: SystemdHost) -> None:
    launch(host, *NO_DOCKER)
    host.run("systemctl", "stop", "weave")
    pid = launch(host, *NO_DOCKER, "--no-restart")
    assert host.agent() == "0"
    assert not is_enabled(host)
    host.run("weave", "upgrade", "--force")
    assert host.agent() == "0"
    assert host.run("cat", "/run/weave/weave.pid").split()[0] != pid
    assert "the agent does not start at boot" in host.run("weave", "doctor")


def test_upgrade_moves_a_standalone_agent_into_the_systemd_unit(host: SystemdHost) -> None:
    host.run("systemctl", "mask", "weave")
    launch(host, *NO_DOCKER, "198.18.0.2", env=("WEAVE_MTU=1300",))
    host.run("systemctl", "unmask", "weave")
    host.run("weave", "connect", "198.18.0.3")
    result = host.do("weave", "upgrade", "--force")
    assert result.returncode == 0, result.stderr
    assert is_enabled(host)
    reboot(host)
    assert sorted(targets(host)) == ["198.18.0.2", "198.18.0.3"]
    assert json.loads(host.run("cat", "/etc/weave/launch"))["variables"]["WEAVE_MTU"] == "1300"


@pytest.mark.nightly("restarts real agents many times")
def test_unit_restart_keeps_the_helper_processes_and_unit_stop_kills_them(host: SystemdHost) -> None:
    host.run("systemctl", "start", "docker.socket")
    settings = host.disk / "etc/default/weave"
    settings.write_text(f"WEAVE_ARGS={' '.join(OPTIONS)}\nWEAVE_PASSWORD='correct horse'\n")
    assert host.run("systemctl", "enable", "--now", "weave").startswith("Created symlink")
    assert report(host)["Encryption"]
    expected = {"adapters.dns_server", "adapters.docker_proxy", "adapters.docker_plugin"}
    eventually(lambda: expected <= set(host.processes().values()))
    agent, others = host.agent(), {pid: module for pid, module in host.processes().items() if module in expected}
    for command in (("weave", "upgrade", "--force"), ("systemctl", "restart", "weave")):
        result = host.do(*command)
        assert result.returncode == 0, result.stderr
        assert host.agent() not in ("0", agent)
        assert others.items() <= host.processes().items(), "the helper processes keep running"
        agent = host.agent()
    # Wait for several of the watchers' retry intervals.
    time.sleep(3)
    assert host.run("systemctl", "is-active", "docker.service") == "inactive", "the watchers did not start Docker"
    host.run("systemctl", "stop", "weave")
    assert host.processes() == {}
    assert is_enabled(host), "the unit starts again at the next boot"
    launch(host, "--nickname", "other")
    assert report(host)["Encryption"], "the defaults file applies to every launch"
    assert report(host)["Name"] == NAME[1]


@pytest.mark.nightly("a release before the previous one")
def test_unit_file_from_0_1_0_still_works_and_is_reported_by_doctor(host: SystemdHost) -> None:
    (host.disk / "etc/default/weave").write_text(f"WEAVE_ARGS={' '.join(NO_DOCKER)}\n")
    copied = host.disk / "etc/systemd/system/weave.service"
    copied.write_text(UNIT_0_1_0)
    host.run("systemctl", "daemon-reload")
    host.run("systemctl", "enable", "--now", "weave")
    assert "/etc/systemd/system/weave.service" in host.run("weave", "doctor")
    host.run("weave", "stop")
    launch(host, "--nickname", "other")
    reboot(host)
    assert report(host)["NickName"] == "other"
    copied.unlink()
    reboot(host)
    assert "/etc/systemd/system/weave.service" not in host.run("weave", "doctor")


@pytest.mark.nightly("an operator's own unit")
@pytest.mark.parametrize(("name", "boots"), [("weave.service", 1), ("network-of-containers.service", 2)])
def test_custom_unit_can_run_weave_launch_at_boot(host: SystemdHost, name: str, boots: int) -> None:
    command = f"[Service]\nType=oneshot\nRemainAfterExit=yes\nExecStart=weave launch {' '.join(NO_DOCKER)}\n"
    (host.disk / "etc/systemd/system" / name).write_text(f"{command}[Install]\nWantedBy=multi-user.target\n")
    host.run("systemctl", "daemon-reload")
    host.run("systemctl", "enable", name)
    for _ in range(boots):
        host.crash()
        host.boot()
        eventually(lambda: host.run("systemctl", "is-active", name) == "active")
        assert report(host)["Name"] == NAME[1]


@pytest.mark.nightly("restarts real agents many times")
def test_launch_without_a_unit_prints_working_commands_to_install_it(host: SystemdHost) -> None:
    (host.disk / "units/weave.service").unlink()
    host.run("systemctl", "daemon-reload")
    result = host.do("weave", "launch", *NO_DOCKER)
    assert result.stdout.strip().isdigit()
    assert "will not start again when the host boots" in result.stderr
    assert "cp " in host.run("weave", "doctor")
    commands = [line for line in result.stderr.splitlines() if line.startswith("  ")]
    host.run("sh", "-ec", "\n".join(commands))
    assert host.agent() != "0", "the unit runs the agent"
    assert report(host)["Name"] == NAME[1], "the options are kept"
    host.run("weave", "stop")
    assert launch(host, *NO_DOCKER) == host.agent()
    assert is_enabled(host)


@pytest.mark.nightly("restarts real agents many times")
def test_package_removal_stops_and_disables_the_unit(host: SystemdHost) -> None:
    for is_running in (True, False):
        launch(host, *NO_DOCKER)
        if not is_running:
            host.run("systemctl", "stop", "weave")
        result = host.run_package_script("prerm", "remove")
        assert result.returncode == 0, result.stderr
        assert host.agent() == "0"
        assert not is_enabled(host)
        assert list((host.disk / "etc/weave").iterdir()) == []


@pytest.mark.nightly("restarts real agents many times")
def test_agent_with_custom_directories_or_netns_does_not_use_the_unit(host: SystemdHost) -> None:
    directories = ("WEAVE_RUNTIME_DIR=/run/lab", "WEAVE_DATA_DIR=/run/data")
    launch(host, *NO_DOCKER, env=directories)
    assert host.agent() == "0"
    host.do("weave", "stop", env=directories)
    command = ("unshare", "--net", "sh", "-c", 'ip link set lo up; weave launch "$@"; weave stop', "sh")
    result = host.do(*command, *NO_DOCKER)
    assert result.stdout.strip().isdigit(), result.stderr
    assert not is_enabled(host)
