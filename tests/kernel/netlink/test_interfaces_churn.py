"""Tests hosts with heavy interface churn: the agent finds all its own interfaces, and rereads only what changed."""

import subprocess
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from adapters.agent.wiring.host import diagnose_host
from adapters.shared.options.settings import parse
from core.health.diagnostic import ERROR, Finding
from core.kernel.objects import ContainerVeth
from core.kernel.scope import Part
from datapath import netns
from datapath.devices import container_interfaces
from datapath.devices.routes import underlay_mtu
from tests.kernel.datapath_world import Host, Namespace, devices, endpoint, sh
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = NEEDS_PRIVILEGES
CONTAINERS = 4
DOCTOR_S = 5.0
"""The limit on CPU time for a host with 500 interfaces."""


@pytest.fixture(scope="module")
def host() -> Iterator[Host]:
    created = Host(7)
    created.create(*devices(7))
    for number in range(1, CONTAINERS + 1):
        container = Namespace()
        created.containers.append(container)
        created.create(*endpoint(container, number, f"10.32.0.{number}/12"))
    yield created
    created.remove()


@contextmanager
def interface_churn(host: Namespace, others: int) -> Iterator[None]:
    """Add `others` permanent interfaces, then create and delete more as fast as possible during the block."""
    lines = "".join(
        f"link add q{others}-{number} type veth peer name r{others}-{number}\n" for number in range(others // 2)
    )
    subprocess.run(("ip", "-n", host.name, "-batch", "-"), input=lines, text=True, check=True)
    stopped = threading.Event()
    changes = "".join(f"link add t{n} type veth peer name u{n}\nlink set t{n} up\nlink del t{n}\n" for n in range(20))

    def change() -> None:
        while not stopped.is_set():
            subprocess.run(("ip", "-n", host.name, "-batch", "-"), input=changes, text=True, check=True)

    thread = threading.Thread(target=change)
    thread.start()
    try:
        yield
    finally:
        stopped.set()
        thread.join()


def test_dump_finds_all_own_interfaces_during_interface_churn(host: Host) -> None:
    expected = host.observe()
    assert sum(isinstance(item, ContainerVeth) for item in expected) == CONTAINERS
    with interface_churn(host, others=200):
        for _ in range(20):
            assert host.observe() == expected


def test_partial_dump_enters_only_the_namespace_of_the_changed_interface(
    host: Host, monkeypatch: pytest.MonkeyPatch
) -> None:
    entered: list[str] = []
    run_in = netns.run_in

    def counted(path: str, action: object) -> object:
        entered.append(path)
        return run_in(path, action)  # type: ignore[arg-type]  # passed on as it came

    monkeypatch.setattr(container_interfaces, "run_in", counted)
    pair = next(item for item in host.observe() if isinstance(item, ContainerVeth))
    assert sorted(entered) == sorted(container.path for container in host.containers)
    entered.clear()
    part = host.run(lambda: host.driver.observe_scope(Part((pair.host_ifname,))))
    assert pair in part
    assert entered == [pair.netns]


def test_underlay_mtu_ignores_weavenets_own_devices(host: Host) -> None:
    """Otherwise the overlay MTU, which is derived from the underlay MTU, would shrink with every launch."""
    sh("ip", "-n", host.name, "addr", "add", "10.32.0.100/12", "dev", "weave")
    assert host.run(lambda: underlay_mtu(())) == 1500
    sh("ip", "-n", host.name, "link", "add", "eth0", "mtu", "1480", "type", "veth", "peer", "name", "far")
    sh("ip", "-n", host.name, "addr", "add", "192.0.2.1/24", "dev", "eth0")
    for name in ("eth0", "far"):
        sh("ip", "-n", host.name, "link", "set", name, "up")
    assert host.run(lambda: underlay_mtu(())) == 1480
    assert host.run(lambda: underlay_mtu(("10.32.0.7",))) == 1480, (
        "a route through the bridge must not count as underlay"
    )
    sh("ip", "-n", host.name, "link", "del", "eth0")
    sh("ip", "-n", host.name, "addr", "del", "10.32.0.100/12", "dev", "weave")


def test_doctor_finishes_in_time_on_a_host_with_500_interfaces_and_churn(host: Host) -> None:
    settings = parse((), {"WEAVE_RUNTIME_DIR": "/run/no-agent-here"})

    def diagnose() -> tuple[tuple[Finding, ...], float]:
        begin_s = time.thread_time()
        return tuple(diagnose_host(settings)), time.thread_time() - begin_s

    with interface_churn(host, others=500):
        findings, cpu_s = host.run(diagnose)
    wrong = [item for item in findings if item.verdict == ERROR and item.what in ("devices", "MTU", "kernel features")]
    assert wrong == []
    assert any(item.what == "devices" for item in findings)
    assert cpu_s < DOCTOR_S
