"""Tests that the proxy attaches containers correctly even if Docker events are late, duplicated or missed."""

import asyncio
from dataclasses import replace

import pytest

from adapters.docker_proxy import attacher as attacher_module
from adapters.docker_proxy.attacher import Attacher, AttachError
from adapters.shared.docker import stuck_allocations
from adapters.shared.docker.client import Missing
from core.ipam.allocation.pending_reasons import Obstacle
from tests.unit.adapters.docker_proxy.fake_host import ID, Host, run
from tests.unit.adapters.docker_proxy.proxy_options import OPTIONS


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
