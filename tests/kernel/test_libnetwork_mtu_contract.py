"""Contract tests for the MTU of Docker's veth pairs, against the fake kernel and the real one."""

import json
import os
import subprocess
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from core.kernel.objects import KernelObject, LibnetworkVeth, Op, OpResult, Refused, RetryLater
from core.kernel.plan import plan
from datapath.devices import applied_settings, peer_namespaces
from datapath.netlink.interfaces import Interface
from sim.world.kernel import FakeKernel
from tests.kernel.datapath_world import MTU, Host, Namespace, devices, sh
from tests.kernel.pods import crashes_in
from tests.support.privileges import why_unprivileged

PAIR = LibnetworkVeth("e1", "ethwe", "vethwepl000000a", "vethwepg000000a", "02:57:0a:20:00:05", MTU, ("10.32.0.5/12",))
LOWER, HIGHER = 1296, 8876
ONLY_REAL = pytest.mark.parametrize("container", ["real"], indirect=True)


class Container:
    """A container on a Docker network, on one kind of kernel."""

    def plan(self, mtu: int) -> tuple[Op, ...]:
        return plan((*devices(1), replace(PAIR, mtu=mtu)), self.observe(), may_remove=True)

    def reconcile(self, mtu: int) -> None:
        for op in self.plan(mtu):
            result = self.execute(op)
            assert not isinstance(result, RetryLater | Refused), f"{op}: {result}"
        assert self.plan(mtu) == ()

    def own_mtu(self) -> int:
        return next(item.own_mtu for item in self.observe() if isinstance(item, LibnetworkVeth))

    def execute(self, op: Op) -> OpResult:
        raise NotImplementedError

    def observe(self) -> tuple[KernelObject, ...]:
        raise NotImplementedError

    def mtus(self) -> tuple[int, int]:
        """Return the MTU of the host end and that of the container end."""
        raise NotImplementedError

    def set_mtu(self, mtu: int) -> None:
        raise NotImplementedError


class FakeContainer(Container):
    def __init__(self) -> None:
        self._kernel = FakeKernel()
        self.reconcile(MTU)

    def execute(self, op: Op) -> OpResult:
        return self._kernel.execute(op)

    def observe(self) -> tuple[KernelObject, ...]:
        return self._kernel.observe()

    def mtus(self) -> tuple[int, int]:
        mtus = self._kernel.mtus["e1", "ethwe"]
        return mtus.host, mtus.container

    def set_mtu(self, mtu: int) -> None:
        self._kernel.set_container_mtu(("e1", "ethwe"), mtu)


class RealContainer(Container):
    def __init__(self, host: Host) -> None:
        self.host = host
        self.reconcile(MTU)
        self.namespace: Namespace = host
        self.move()

    def move(self) -> None:
        """Move the container end into a new namespace, as libnetwork does."""
        target = Namespace()
        self.host.containers.append(target)
        self.ip("link", "set", PAIR.inner_ifname, "netns", target.name)
        self.namespace = target

    def execute(self, op: Op) -> OpResult:
        return self.host.run(lambda: self.host.driver.execute(op))

    def observe(self) -> tuple[KernelObject, ...]:
        return self.host.observe()

    def mtus(self) -> tuple[int, int]:
        outer = self.host.sh("ip", "-j", "link", "show", PAIR.host_ifname).stdout
        return json.loads(outer)[0]["mtu"], json.loads(self.ip("-j", "link", "show", PAIR.inner_ifname))[0]["mtu"]

    def set_mtu(self, mtu: int) -> None:
        self.ip("link", "set", PAIR.inner_ifname, "mtu", str(mtu))

    def ip(self, *args: str) -> str:
        # The thread of a namespace stays in it, even if it has no path.
        return self.namespace.run(lambda: sh("ip", *args))

    def forget_records(self) -> None:
        """Make the pair look like one of Weave Net, which has no records."""
        settings = self.host.run(lambda: applied_settings.read(PAIR.host_ifname))
        assert settings is not None
        self.host.run(lambda: settings.discard(*settings.records))


@pytest.fixture(params=["fake", "real"])
def container(request: pytest.FixtureRequest) -> Iterator[Container]:
    if request.param == "fake":
        yield FakeContainer()
        return
    if reason := why_unprivileged():
        pytest.skip(reason)
    host = Host(1)
    try:
        yield RealContainer(host)
    finally:
        host.remove()


def test_both_ends_follow_down_and_up(container: Container) -> None:
    for mtu in (LOWER, 1156, MTU, HIGHER):
        container.reconcile(mtu)
        assert (container.mtus(), container.own_mtu()) == ((mtu, mtu), 0)


def test_containers_own_mtu_stays_and_the_host_end_passes_its_frames(container: Container) -> None:
    container.set_mtu(1300)
    assert (container.plan(MTU), container.own_mtu()) == ((), 1300)
    for mtu, host_mtu in ((LOWER, 1300), (1156, 1300), (1300, 1300), (HIGHER, HIGHER)):
        container.reconcile(mtu)
        assert (container.mtus(), container.own_mtu()) == ((host_mtu, 1300), 0 if mtu == 1300 else 1300)


def test_container_that_returns_to_our_mtu_follows_again(container: Container) -> None:
    container.set_mtu(1300)
    container.reconcile(LOWER)
    container.set_mtu(MTU)
    container.reconcile(LOWER)
    assert container.mtus() == (LOWER, LOWER)


@ONLY_REAL
def test_mtu_that_was_set_on_both_ends_stays(container: RealContainer) -> None:
    container.set_mtu(HIGHER)
    container.host.sh("ip", "link", "set", PAIR.host_ifname, "mtu", str(HIGHER))
    container.reconcile(MTU)
    assert container.mtus() == (HIGHER, HIGHER)


@ONLY_REAL
@pytest.mark.parametrize(("own", "expected"), [(MTU, (LOWER, LOWER)), (1300, (1300, 1300)), (1200, (LOWER, 1200))])
def test_pair_without_records_follows_if_both_ends_agree(
    container: RealContainer, own: int, expected: tuple[int, int]
) -> None:
    container.forget_records()
    container.set_mtu(own)
    container.reconcile(LOWER)
    assert container.mtus() == expected


@ONLY_REAL
@pytest.mark.parametrize("interrupted", [LOWER, HIGHER])
@pytest.mark.parametrize("later", [LOWER, MTU, HIGHER])
def test_change_is_completed_wherever_the_agent_is_killed(
    container: RealContainer, interrupted: int, later: int
) -> None:
    container.forget_records()
    for _ in crashes_in(lambda: container.reconcile(interrupted)):
        host_mtu, container_mtu = container.mtus()
        assert host_mtu >= container_mtu, "the host end would drop frames until an agent is back"
        container.reconcile(later)
        assert container.mtus() == (later, later)
        container.reconcile(MTU)
        container.forget_records()


@ONLY_REAL
def test_container_end_follows_wherever_docker_has_put_it(container: RealContainer) -> None:
    container.reconcile(LOWER)
    container.move()
    container.reconcile(HIGHER)
    assert container.mtus() == (HIGHER, HIGHER)
    container.ip("link", "set", PAIR.inner_ifname, "netns", container.host.name)
    container.namespace = container.host
    container.reconcile(MTU)
    assert container.mtus() == (MTU, MTU)


@ONLY_REAL
def test_change_is_repeated_if_docker_moves_the_container_end_meanwhile(
    container: RealContainer, monkeypatch: pytest.MonkeyPatch
) -> None:
    def find_before_a_move(_self: object, _link: Interface) -> str:
        path = container.namespace.path
        container.move()
        return path

    with monkeypatch.context() as patch:
        patch.setattr(peer_namespaces.PeerNamespaces, "path_of", find_before_a_move)
        assert isinstance(container.execute(*container.plan(LOWER)), RetryLater)
    container.reconcile(LOWER)
    assert container.mtus() == (LOWER, LOWER)


@ONLY_REAL
def test_namespace_is_found_by_a_process_or_any_mount_and_is_otherwise_left_alone(
    container: RealContainer, tmp_path: Path
) -> None:
    container.reconcile(LOWER)
    mount = tmp_path / "with space"
    mount.touch()
    with container.namespace.run(lambda: subprocess.Popen(("cat",), stdin=subprocess.PIPE)) as process:
        sh("umount", container.namespace.path)
        container.reconcile(HIGHER)
        assert container.mtus() == (HIGHER, HIGHER)
        sh("mount", "--bind", f"/proc/{process.pid}/ns/net", os.fspath(mount))
    try:
        container.reconcile(MTU)
        assert container.mtus() == (MTU, MTU)
    finally:
        sh("umount", os.fspath(mount))
    container.reconcile(LOWER)
    assert (container.mtus(), container.own_mtu()) == ((MTU, MTU), MTU)


@ONLY_REAL
def test_router_advertisements_are_refused_after_an_mtu_that_resets_ipv6(container: RealContainer) -> None:
    for mtu in (1156, MTU):
        container.reconcile(mtu)
    setting = Path(f"/proc/sys/net/ipv6/conf/{PAIR.inner_ifname}/accept_ra")
    assert container.namespace.run(setting.read_text) == "0\n"
