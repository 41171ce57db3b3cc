"""Tests that an export works, and that nothing else is routed, on a host whose uplink a network manager configures."""

import sys
from pathlib import Path

import pytest

from tests.docker.systemd_host import NEEDS, eventually
from tests.support.download_cache import UnavailableError
from tests.support.resolved_host import MANAGERS, ResolvedHost

pytestmark = [*NEEDS, pytest.mark.nightly("real network managers")]
HOST, WEB, BEHIND, PORT = "192.168.7.1", "10.32.0.7", "192.168.8.2", 8080
PROFILES = {
    "systemd-networkd": ("systemd/network/eth0.network", f"[Match]\nName=eth0\n[Network]\nAddress={HOST}/24\n"),
    "NetworkManager": (
        "NetworkManager/system-connections/eth0.nmconnection",
        f"[connection]\nid=eth0\ntype=ethernet\ninterface-name=eth0\n[ipv4]\nmethod=manual\naddress1={HOST}/24\n",
    ),
}
PROGRAMS = {"systemd-networkd": "usr/lib/systemd/systemd-networkd", "NetworkManager": "usr/sbin/NetworkManager"}
SURROUNDINGS = f"""
ip netns add lan; ip link add eth0 type veth peer name eth0 netns lan; ip -n lan link set eth0 up
ip -n lan addr add 192.168.7.2/24 dev eth0; ip -n lan route add default via {HOST}
ip netns add behind; ip link add inner up type veth peer name eth0 netns behind; ip addr add 192.168.8.1/24 dev inner
ip -n behind link set eth0 up; ip -n behind addr add {BEHIND}/24 dev eth0
ip -n behind route add default via 192.168.8.1
ip netns add web; weave attach {WEB}/12 web
"""


def connect(host: ResolvedHost, manager: str) -> None:
    """Give a running agent's host its uplink, as a slow driver would, and start the manager and the server."""
    host("sh", "-ec", SURROUNDINGS)
    host.spawn("ip", "netns", "exec", "web", sys.executable, "-m", "http.server", "80", log=host.disk / "web.log")
    # With a writable /sys, the managers would wait for udev.
    host("mount", "-o", "remount,bind,ro", "/sys")
    host("systemctl", "start", manager)


def assert_only_the_export_is_open(host: ResolvedHost) -> None:
    in_lan = ("ip", "netns", "exec", "lan")
    eventually(lambda: host.succeeds(*in_lan, "timeout", "1", "bash", "-c", f"echo >/dev/tcp/{HOST}/{PORT}"))
    assert host.succeeds("ping", "-nc1", BEHIND)
    assert not host.succeeds(*in_lan, "ping", "-nc1", "-W1", BEHIND)


@pytest.mark.parametrize("manager", PROFILES)
def test_export_works_after_a_reboot_and_a_restart_of_the_manager(manager: str, tmp_path: Path) -> None:
    try:
        host = ResolvedHost(tmp_path / "server", more_packages=MANAGERS)
    except UnavailableError as error:
        pytest.skip(f"NETWORK MANAGERS ARE NOT TESTED: {error}")
    name, text = PROFILES[manager]
    (profile := host.disk / "etc" / name).parent.mkdir(parents=True)
    profile.write_text(text)
    profile.chmod(0o600 if manager == "NetworkManager" else 0o644)
    options = " --no-daemon" if manager == "NetworkManager" else ""
    command = host.program(PROGRAMS[manager], host.root) + options
    host.add_unit(f"{manager}.service", f"[Unit]\nDefaultDependencies=no\n[Service]\nExecStart={command}\n")
    # A new namespace inherits this setting.
    host.add_unit("weave.service.d/off.conf", "[Service]\nExecStartPre=sysctl -w net.ipv4.ip_forward=0\n")
    try:
        host.boot()
        host("weave", "launch")
        connect(host, manager)
        host("weave", "service", "export", "web", str(PORT), "--to", f"{WEB}:80")
        assert_only_the_export_is_open(host)
        host.crash()
        host.boot()
        eventually(lambda: host("sysctl", "-n", "net.ipv4.ip_forward") != "0")
        connect(host, manager)
        assert_only_the_export_is_open(host)
        host("systemctl", "restart", manager)
        assert_only_the_export_is_open(host)
    finally:
        host.crash()
