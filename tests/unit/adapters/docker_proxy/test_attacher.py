"""Tests that the proxy attaches containers correctly even if Docker events are late, duplicated or missed."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from adapters.docker_proxy import attacher as attacher_module
from adapters.docker_proxy import event_watcher as watch_module
from adapters.docker_proxy.attacher import Attacher, AttachError
from adapters.docker_proxy.event_watcher import Watch
from adapters.docker_proxy.static_addresses import StaticAddresses
from adapters.shared.agent_client import AgentError, SavedAttachment
from adapters.shared.docker import events as events_module
from adapters.shared.docker import stuck_allocations
from adapters.shared.docker.client import DockerError, DockerEvent, Missing
from adapters.shared.docker.container import DockerContainer, parse_container
from core.ipam.allocation.pending_reasons import Obstacle
from tests.unit.adapters.docker_proxy.proxy_options import OPTIONS

ID = "ab" * 32


class Host:
    """A fake Docker daemon and a fake agent in one object, with a single container."""

    def __init__(self) -> None:
        self.pid = 0
        self.exists = True
        self.entrypoint = ["/w/w", "sleep"]
        self.on_network: dict[str, str] = {}
        self.calls: list[str] = []
        self.problem = ""
        self.mount = "/shim/wait"
        self.multicast = False
        self.inspect_failures = 0
        self.before_attach: Callable[[], Awaitable[None]] | None = None
        self.exits = 0
        self.environment: list[str] = []
        self.saved_attachment: SavedAttachment | None = None
        self.taken: dict[str, str] = {}

    async def container(self, name: str) -> DockerContainer:
        await asyncio.sleep(0)
        if self.inspect_failures:
            self.inspect_failures -= 1
            raise DockerError(0, "no answer")
        if not self.exists:
            raise Missing(404, f"No such container: {name}")
        config = {"Entrypoint": self.entrypoint, "Env": self.environment, "Hostname": "h"}
        mounts = [{"Destination": "/w", "Source": self.mount}]
        host = {"NetworkMode": "none"}
        state = {"Pid": self.pid}
        return parse_container(
            {"Id": ID, "Config": config, "HostConfig": host, "State": state, "Mounts": mounts, "HostsPath": "/h"}
        )

    async def allocate(self, container: str, subnet: str) -> tuple[str, ...]:
        self.calls.append(f"allocate {subnet or 'default'}")
        return ("10.32.0.1/12",)

    async def free(self, container: str) -> None:
        self.calls.append("free")

    async def attach(
        self,
        container: str,
        netns: str,
        addresses: Sequence[str],
        *,
        multicast: bool,
        mac: str = "",
        names: Sequence[str] = (),
        is_by_hand: bool = False,
        workload: Sequence[tuple[str, str]] = (),
    ) -> str:
        assert ("namespace", "default") in workload, "policies select containers by their labels"
        if is_by_hand:
            return self._restore(netns, *addresses)
        self.calls.append(f"attach {netns}")
        self.multicast = multicast
        exits = self.exits
        if self.before_attach is not None:
            await self.before_attach()
        for _ in range(3):
            await asyncio.sleep(0)
        if self.exits != exits:
            raise AgentError(400, f"{container} has ended")
        if self.problem:
            raise AgentError(400, self.problem)
        self.on_network[container] = netns
        return "10.32.0.1/12"

    async def kept(self, container: str, netns: str) -> SavedAttachment | None:
        await asyncio.sleep(0)
        return self.saved_attachment

    def _restore(self, netns: str, address: str) -> str:
        self.calls.append(f"give back {address} in {netns}")
        if address in self.taken:
            raise AgentError(400, self.taken[address])
        return address

    async def names_back(self, container: str, addresses: Sequence[str]) -> None:
        self.calls.append("names back")

    async def gone(self, container: str, *, is_removed: bool = False) -> None:
        for _ in range(6):
            await asyncio.sleep(0)
        self.calls.append("removed" if is_removed else "gone")
        self.exits += 1
        self.on_network.pop(container, None)


def run(test: Callable[[Host, Attacher], Awaitable[None]]) -> None:
    host = Host()
    notes: list[str] = []
    attacher = Attacher(host, host, OPTIONS, lambda level, text: notes.append(text))  # type: ignore[arg-type]
    asyncio.run(asyncio.wait_for(_await(test(host, attacher)), 10))


async def _await(work: Awaitable[None]) -> None:
    await work


def test_concurrent_start_notifications_share_one_attachment() -> None:
    async def test(host: Host, attacher: Attacher) -> None:
        host.pid = 7
        assert await asyncio.gather(*(attacher.ensure(ID) for _ in range(5))) == [("10.32.0.1/12",)] * 5
        assert host.calls == ["attach /proc/7/ns/net"]

    run(test)


def test_addresses_are_preallocated_and_freed_only_for_a_stopped_container() -> None:
    async def test(host: Host, attacher: Attacher) -> None:
        for pid in (0, 7):
            host.pid = pid
            await attacher.prepare(await host.container(ID))
        host.pid, host.entrypoint = 0, ["sleep"]
        await attacher.prepare(await host.container(ID))
        assert host.calls == ["allocate default"]
        for pid in (7, 0):
            host.pid = pid
            await attacher.not_started(ID)
        assert host.calls[1:] == ["free"], "addresses are freed only if the container is not running"

    run(test)


def test_attach_reuses_the_preallocated_address(monkeypatch: pytest.MonkeyPatch) -> None:
    written: list[str] = []
    monkeypatch.setattr(attacher_module, "write_hosts", lambda _path, _container, text: written.append(text))

    async def test(host: Host, _: Attacher) -> None:
        options = replace(OPTIONS, rewrite_hosts=True)
        attacher = Attacher(host, host, options, lambda *_: None)  # type: ignore[arg-type]
        await attacher.prepare(await host.container(ID))
        host.pid = 7
        await attacher.ensure(ID)
        assert host.calls == ["allocate default", "attach /proc/7/ns/net"]
        assert "10.32.0.1" in written[0]

    run(test)


def test_late_die_event_does_not_detach_a_restarted_container() -> None:
    async def test(host: Host, attacher: Attacher) -> None:
        host.pid = 7
        await attacher.ensure(ID)
        host.pid = 8
        await attacher.ensure(ID)
        await attacher.ended(ID)
        assert host.on_network == {ID: "/proc/8/ns/net"}

    run(test)


def test_concurrent_die_and_start_events_converge_to_the_container_state() -> None:
    async def test(host: Host, attacher: Attacher) -> None:
        host.pid = 7
        await attacher.ensure(ID)
        for pid in (0, 8, 0, 9):
            host.pid = pid
            await asyncio.gather(attacher.ended(ID), attacher.ensure(ID), attacher.ended(ID))
            assert host.on_network == ({ID: f"/proc/{pid}/ns/net"} if pid else {}), pid

    run(test)


@pytest.mark.parametrize("iterations", range(24))
def test_container_that_starts_during_a_detach_ends_up_attached(iterations: int) -> None:
    async def test(host: Host, attacher: Attacher) -> None:
        # The exit has already been reported; this is the last event of that run.
        detaching = asyncio.ensure_future(attacher.ended(ID))
        for _ in range(iterations):
            await asyncio.sleep(0)
        host.pid = 8
        await asyncio.gather(detaching, attacher.ensure(ID))
        assert host.on_network == {ID: "/proc/8/ns/net"}

    run(test)


def test_removed_container_is_detached_and_cannot_be_attached_again() -> None:
    async def test(host: Host, attacher: Attacher) -> None:
        host.pid = 7
        await attacher.ensure(ID)
        host.exists = False
        await attacher.ended(ID)
        assert host.on_network == {}
        with pytest.raises(Missing):
            await attacher.ensure(ID)

    run(test)


def test_stopped_container_or_one_without_the_shim_is_not_attached() -> None:
    async def test(host: Host, attacher: Attacher) -> None:
        assert await attacher.ensure(ID) == ()
        host.pid, host.entrypoint = 7, ["sleep"]
        assert await attacher.ensure(ID) == ()
        assert host.calls == []

    run(test)


@pytest.mark.parametrize("program", ["/w/w", "sleep"])
def test_manually_attached_addresses_are_restored_with_or_without_the_shim(program: str) -> None:
    async def test(host: Host, attacher: Attacher) -> None:
        host.pid, host.entrypoint = 7, [program]
        host.saved_attachment = SavedAttachment("", True, ("10.9.9.1/24", "fd00::1/64"))
        await attacher.ensure(ID)
        await attacher.ensure(ID)
        netns = "/proc/7/ns/net"
        restored = [f"give back 10.9.9.1/24 in {netns}", f"give back fd00::1/64 in {netns}", "names back"]
        assert host.calls == [f"attach {netns}"] * (program == "/w/w") + restored

    run(test)


def test_saved_address_that_is_taken_is_replaced_from_the_same_subnet() -> None:
    async def test(host: Host, attacher: Attacher) -> None:
        host.pid, host.taken = 7, {"10.32.7.7/12": "somebody has it"}
        host.saved_attachment = SavedAttachment("", True, ("10.32.7.7/12", "10.9.9.1/24"))
        assert await attacher.ensure(ID) == ("10.32.0.1/12",)
        restored = [call.split()[2] for call in host.calls if call.startswith("give back")]
        assert restored == ["10.32.7.7/12", "net:10.32.0.0/12", "10.9.9.1/24"]
        assert host.calls[-1] == "names back"

    run(test)


def test_failed_attach_frees_the_allocated_addresses() -> None:
    async def test(host: Host, attacher: Attacher) -> None:
        host.pid, host.problem = 7, "no free address"
        with pytest.raises(AttachError, match="no free address"):
            await attacher.ensure(ID)
        assert host.calls[-1] == "free"
        host.problem = ""
        assert await attacher.ensure(ID)

    run(test)


def test_container_exit_during_attach_is_not_an_error() -> None:
    async def test(host: Host, attacher: Attacher) -> None:
        host.pid, host.problem = 7, "no such file or directory"

        async def end() -> None:
            host.pid = 0

        host.before_attach = end
        assert await attacher.ensure(ID) == ()

    run(test)


def test_exit_is_reported_while_an_attach_is_waiting_for_an_address() -> None:
    async def test(host: Host, attacher: Attacher) -> None:
        exit_reported = asyncio.Event()

        async def wait() -> None:
            await exit_reported.wait()
            host.problem = "it has ended"

        async def gone(container: str, *, is_removed: bool = False) -> None:
            exit_reported.set()

        host.pid, host.before_attach, host.gone = 7, wait, gone  # type: ignore[method-assign]
        attaching = asyncio.ensure_future(attacher.ensure(ID))
        while not host.calls:
            await asyncio.sleep(0)
        host.pid = 0
        await attacher.ended(ID)
        assert await attaching == ()

    run(test)


def test_kill_sends_sigkill_and_ignores_a_stopped_container() -> None:
    async def test(host: Host, attacher: Attacher) -> None:
        await attacher.kill(ID)
        child = await asyncio.create_subprocess_exec("sleep", "1000")
        host.pid = child.pid
        await attacher.kill(ID)
        assert await child.wait() == -9

    run(test)


@pytest.mark.parametrize("is_removed", [False, True])
def test_start_request_reports_the_error_of_a_concurrent_failed_attach(is_removed: bool) -> None:
    async def test(host: Host, attacher: Attacher) -> None:
        since = attacher.moment
        host.pid, host.problem = 7, "no free address"
        with pytest.raises(AttachError):
            await attacher.ensure(ID)
        host.pid, host.problem, host.exists = 0, "", not is_removed
        with pytest.raises(AttachError, match="no free address"):
            await attacher.ensure_started(ID, since)
        await attacher.ensure_started(ID, attacher.moment)

    run(test)


def test_mounted_shim_overrides_the_current_ipalloc_and_multicast_options() -> None:
    async def main() -> None:
        for mount, is_multicast in (("/shim/wait", True), ("/shim/wait-no-multicast", False)):
            host = Host()
            host.pid, host.mount = 7, mount
            options = replace(OPTIONS, default_ipalloc=False, multicast_route=not is_multicast)
            assert await Attacher(host, host, options, lambda *_: None).ensure(ID)  # type: ignore[arg-type]
            assert host.multicast == is_multicast

    asyncio.run(main())


def test_exec_must_wait_only_while_the_attachment_is_pending() -> None:
    async def test(host: Host, attacher: Attacher) -> None:
        host.pid = 7
        assert attacher.must_wait(await host.container(ID))
        await attacher.ensure(ID)
        assert not attacher.must_wait(await host.container(ID))
        host.pid = 8
        assert attacher.must_wait(await host.container(ID)), "the container was restarted"
        host.mount = ""
        assert not attacher.must_wait(await host.container(ID)), "the shim is not mounted"

    run(test)


def test_attach_waits_for_other_hosts_but_fails_if_the_subnet_is_exhausted(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(stuck_allocations, "POLL_INTERVAL_S", 0.01)
    reasons = [
        (Obstacle.NONE, ""),
        (Obstacle.ASKED, "h7 was asked"),
        (Obstacle.FULL, "10.2.0.0/30 has no free address"),
    ]

    async def test(host: Host, attacher: Attacher) -> None:
        async def wait() -> None:
            await asyncio.Event().wait()

        async def why_waiting(container: str) -> tuple[Obstacle, str]:
            return reasons.pop(0)

        host.pid, host.before_attach, host.why_waiting = 7, wait, why_waiting  # type: ignore[attr-defined]
        with pytest.raises(AttachError, match=r"10\.2\.0\.0/30 has no free address"):
            await attacher.ensure(ID)
        assert not reasons
        assert host.calls[-1] == "free"

    run(test)


class ListingHost(Host):
    """A fake daemon and agent that can also list containers and address holders."""

    async def running(self) -> tuple[str, ...]:
        return (ID,) if self.pid else ()

    async def name(self, container: str, names: Sequence[str]) -> None:
        assert container in self.on_network

    async def holders(self) -> tuple[str, ...]:
        return (*self.on_network, "weave:expose")

    async def existing(self) -> tuple[str, ...]:
        return (ID,) if self.exists else ()

    async def docker_seen(self, named: list[str], *, is_answering: bool) -> None:
        self.seen = (named, is_answering)


def watch_of(host: Any, path: Path = Path("/nowhere/named.json")) -> Watch:
    attacher, named = Attacher(host, host, OPTIONS, lambda *_: None), StaticAddresses(host, path, lambda *_: None)
    return Watch(host, host, attacher, named, lambda *_: None)


@pytest.mark.parametrize("damage", [b"", b"[1]", b'{"a": 1}', b'{"a": [1]}', b"\xff"])
def test_static_addresses_and_docker_downtime_are_reported_to_the_agent(tmp_path: Path, damage: bytes) -> None:
    async def test() -> None:
        host, path = ListingHost(), tmp_path / "named.json"
        path.write_bytes(damage)
        host.environment = ["WEAVE_CIDR=ip:10.32.7.7/12 net:10.33.0.0/16 nonsense fd00::7/64"]
        watch, named = watch_of(host, path), ["10.32.7.7", "fd00::7"]
        await watch.look()
        await watch.settle()
        assert host.seen == (named, True)
        watch.on_docker_down()
        await watch.settle()
        assert host.seen == (named, False)
        assert StaticAddresses(None, path, print).all() == named, "known at boot"  # type: ignore[arg-type]
        host.exists = False
        watch.on_event(DockerEvent("container", "destroy", ID, {}))
        await watch.settle()
        assert host.seen[0] == []

    asyncio.run(asyncio.wait_for(test(), 10))


def test_agent_is_notified_of_container_exit_and_removal_separately() -> None:
    async def test(host: Host, attacher: Attacher) -> None:
        host.pid = 7
        await attacher.ensure(ID)
        host.pid = 0
        await attacher.ended(ID)
        host.exists = False
        await attacher.ended(ID)
        assert host.calls[1:] == ["gone", "removed"]

    run(test)


def test_burst_of_events_for_one_container_is_coalesced() -> None:
    async def test() -> None:
        host = ListingHost()
        watch = watch_of(host)
        for _ in range(100):
            watch.on_event(DockerEvent("container", "die", ID, {}))
        await watch.settle()
        assert host.calls == ["gone"]
        watch.on_event(DockerEvent("container", "die", ID, {}))
        await asyncio.sleep(0)
        watch.on_event(DockerEvent("container", "die", ID, {}))
        await watch.settle()
        assert host.calls == ["gone"] * 3, "an event during a check triggers another check"

    asyncio.run(asyncio.wait_for(test(), 10))


def test_failed_container_inspect_request_is_retried(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(events_module, "RETRY_FIRST_S", 0.001)

    async def test() -> None:
        host = ListingHost()
        host.pid, host.inspect_failures = 7, 3
        watch = watch_of(host)
        watch.on_event(DockerEvent("container", "start", ID, {}))
        await watch.settle()
        assert host.on_network == {ID: "/proc/7/ns/net"}
        assert host.inspect_failures == 0

    asyncio.run(asyncio.wait_for(test(), 10))


def test_container_of_another_runtime_is_not_detached(monkeypatch: pytest.MonkeyPatch) -> None:
    groups = [f"0::/kubepods/cri-containerd-{ID}.scope"]
    monkeypatch.setattr(watch_module, "control_groups", lambda: groups)

    async def test() -> None:
        host = ListingHost()
        host.on_network[ID], host.exists = "/run/netns/cni-1", False
        watch = watch_of(host)
        await watch.look()
        await watch.settle()
        assert host.calls == []
        groups.clear()
        await watch.look()
        await watch.settle()
        assert host.calls == ["removed"]

    asyncio.run(asyncio.wait_for(test(), 10))


def test_resync_catches_up_on_missed_start_and_die_events() -> None:
    async def test() -> None:
        host = ListingHost()
        host.pid = 7
        watch = watch_of(host)
        for pid, expected in ((7, {ID: "/proc/7/ns/net"}), (0, {}), (9, {ID: "/proc/9/ns/net"})):
            host.pid = pid
            await watch.look()
            await watch.settle()
            assert host.on_network == expected

    asyncio.run(asyncio.wait_for(test(), 10))
