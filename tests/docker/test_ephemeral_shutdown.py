"""Tests with a real systemd that an `--ephemeral` host returns its free addresses only when the machine shuts down."""

import json

import pytest

from tests.docker.systemd_agent import NAME, NEIGHBOUR, PASSWORD, PEER, launch, run
from tests.docker.systemd_agent import host as host
from tests.docker.systemd_host import NEEDS, SystemdHost, eventually

pytestmark = [pytest.mark.nightly("restarts real agents many times"), *NEEDS]
SHUTDOWN_TARGET = "[Unit]\nDefaultDependencies=no\nAfter=linger.service\nWants=linger.service\n"
LINGER = "[Unit]\nDefaultDependencies=no\n[Service]\nType=oneshot\nExecStart=sleep 1000\n"
"""Keeps the host in the shutting-down state, like units that stop after the agent."""


def start_permanent_host(host: SystemdHost) -> None:
    script = f"""ip netns add neighbour; ip link add eth0 type veth peer name eth0 netns neighbour
    ip address add 198.18.0.1/24 dev eth0; ip link set eth0 up; ip netns add web
    ip -n neighbour address add {PEER}/24 dev eth0; ip -n neighbour link set eth0 up; ip -n neighbour link set lo up"""
    run(host, "sh", "-ec", script)
    options = ("--name=::2", "--nickname=permanent", "--docker-api=", "--no-dns", "--password", PASSWORD)
    run(host, *NEIGHBOUR, "weave", "launch", *options)
    run(host, *NEIGHBOUR, "weave", "prime")


def owned(host: SystemdHost) -> int:
    """Return how many addresses the ephemeral host owns, as the permanent host sees it."""
    entries = json.loads(run(host, *NEIGHBOUR, "weave", "report"))["IPAM"]["Entries"]
    return sum(entry["Size"] for entry in entries if entry["Nickname"] == "spot")


def test_ephemeral_host_returns_free_addresses_on_shutdown_but_not_on_restart(host: SystemdHost) -> None:
    host.add_unit("shutdown.target", SHUTDOWN_TARGET)
    host.add_unit("linger.service", LINGER)
    run(host, "systemctl", "daemon-reload")
    start_permanent_host(host)
    launch(host, *NAME, "--nickname=spot", "--docker-api=", "--no-dns", "--ephemeral", "--password", PASSWORD, PEER)
    address = run(host, "weave", "attach", "web")
    eventually(lambda: owned(host) == 256)

    run(host, "systemctl", "restart", "weave")
    run(host, "weave", "upgrade")
    run(host, "weave", "stop")
    assert owned(host) == 256
    launch(host, "--resume")
    eventually(lambda: "established" in host.run("weave", "status", "connections"))

    run(host, "systemctl", "start", "--no-block", "shutdown.target")
    eventually(lambda: host.run("systemctl", "is-active", "weave") == "inactive")
    assert owned(host) == 1
    assert (
        "the machine is shutting down: handed 255 free addresses back to permanent" in (host.disk / "log").read_text()
    )

    # As after a reboot, systemd starts the agent with the saved options and key.
    run(host, "systemctl", "stop", "linger.service", "shutdown.target")
    assert host.run("systemctl", "is-enabled", "weave") == "enabled"
    run(host, "systemctl", "start", "weave")
    run(host, "ip", "netns", "add", "db")
    assert run(host, "weave", "attach", "db") != address
    eventually(lambda: owned(host) == 257)
