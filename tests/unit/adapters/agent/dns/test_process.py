"""Tests that the DNS server process outlives its agent, and is adopted or replaced by the next without downtime."""

import asyncio
import os
import signal
import socket
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest
from dnslib import DNSRecord

from adapters.agent.children import hang_detection
from adapters.agent.children.handover import stop_processes
from adapters.agent.dns import process
from adapters.agent.dns.address_check import DnsServerError, check_address
from adapters.agent.dns.listeners import Listeners
from adapters.agent.dns.process import DnsServerProcess
from adapters.shared.agent_process import is_alive
from adapters.shared.options.dns import ServerOptions
from core.effects import ServeNames
from core.events import DnsServerStarted
from core.log_level import LogLevel
from datapath.devices import host_addresses
from datapath.devices.dns_port import Namespace
from tests.support.timeouts import UNIT_TIMEOUT_S
from tests.unit.adapters.dns_server.server import free_port, host_answers

pytestmark = pytest.mark.system
QUERIES = 20
"""Enough queries that, if two servers were reading from the socket, each would receive some."""
QUERY = DNSRecord.question("web.weave.local").pack()
NAMES = ServeNames((host_answers("web.weave.local.", ["10.32.0.1"]),), is_full_sync=True)


def free_options() -> ServerOptions:
    return ServerOptions(host="127.0.0.1", port=free_port("127.0.0.1"), resolv_conf=os.devnull)


async def until(condition: Callable[[], bool]) -> None:
    async with asyncio.timeout(UNIT_TIMEOUT_S):
        while not condition():
            await asyncio.sleep(0.02)


async def resolve(options: ServerOptions) -> list[str]:
    def query() -> list[str]:
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as client:
            client.settimeout(UNIT_TIMEOUT_S)
            client.connect((options.host, options.port))
            client.send(QUERY)
            return [str(record.rdata) for record in DNSRecord.parse(client.recv(512)).rr]

    return await asyncio.to_thread(query)


def is_gone(pid: int) -> bool:
    return not is_alive(pid)


class NoRules:
    """A stub that leaves this machine's firewall untouched."""

    def alarm(self) -> str:
        return ""

    def ensure(self, *_: object) -> None:
        return


class Agent:
    """The part of an agent that manages its DNS server process."""

    def __init__(self, directory: Path, options: ServerOptions, names: ServeNames = NAMES) -> None:
        self.log: list[str] = []
        self.record_requests = 0
        self.names = names
        self.sends_records = True
        """Whether to send the records as soon as the server requests them."""
        self.server = DnsServerProcess(
            options,
            directory,
            Listeners(options, (), Namespace(), NoRules(), host_addresses),
            report=self._on_started,
            log=self._write_log,
        )
        self._running = asyncio.get_running_loop().create_task(self._run())

    async def _run(self) -> None:
        await self.server.start()
        await self.server.run()

    def _on_started(self, event: DnsServerStarted) -> None:
        assert event == DnsServerStarted()
        self.record_requests += 1
        if self.sends_records:
            asyncio.get_running_loop().call_soon(self.send_records)

    def send_records(self) -> None:
        self.server.serve(self.names)

    def _write_log(self, level: LogLevel, text: str) -> None:
        self.log.append(f"{level} {text}")

    async def stop(self, *, is_final: bool = False) -> None:
        self._running.cancel()
        await self.server.close(is_final=is_final)


async def crash_and_restart(directory: Path) -> None:
    options = free_options()
    agent = Agent(directory, options)
    agent.server.serve(NAMES)
    await until(lambda: not agent.server.status.problem)
    assert agent.server.status.addresses == (f"127.0.0.1:{options.port}",)
    assert await resolve(options) == ["10.32.0.1"]
    first = agent.server.pid
    assert first is not None
    agent.sends_records = False
    os.kill(first, signal.SIGKILL)
    await until(lambda: agent.record_requests == 2)
    assert "WARN DNS server: its process died (status -9); restarting it" in agent.log
    await until(lambda: not agent.server.status.problem)
    waiting = asyncio.ensure_future(resolve(options))
    agent.send_records()
    assert await waiting == ["10.32.0.1"], "queries wait until the server has all records"
    second = agent.server.pid
    await agent.stop(is_final=True)
    assert second is not None
    assert is_gone(second)
    assert not list(directory.iterdir())


def test_crashed_dns_server_is_restarted_and_requests_all_records(tmp_path: Path) -> None:
    asyncio.run(crash_and_restart(tmp_path))


async def hold_starts(directory: Path) -> None:
    agent = Agent(directory, free_options())
    agent.sends_records = False
    start = asyncio.ensure_future(agent.server.wait_until_serving())
    await until(lambda: agent.record_requests == 1 and not agent.server.status.problem)
    assert not start.done(), "the worker has no records yet"
    agent.send_records()
    await start
    assert agent.server.pid is not None
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(process, "START_HOLD_S", 0.0)
        os.kill(agent.server.pid, signal.SIGKILL)
        await until(lambda: agent.record_requests == 2)
    second = asyncio.ensure_future(agent.server.wait_until_serving())
    await until(second.done)
    await agent.stop(is_final=True)


def test_container_start_waits_for_the_dns_server_with_a_timeout(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(process, "START_HOLD_S", 3_600.0)
    asyncio.run(hold_starts(tmp_path))


async def hand_over(directory: Path, second_options: Callable[[ServerOptions], ServerOptions]) -> tuple[int, int]:
    """Replace one agent with another while sending queries; return the PIDs of their DNS servers."""
    options = free_options()
    first = Agent(directory, options)
    await until(lambda: not first.server.status.problem)
    assert await resolve(options) == ["10.32.0.1"]
    before = first.server.pid
    await first.stop()
    assert await resolve(options) == ["10.32.0.1"], "the server keeps running without an agent"
    new_records = ServeNames((host_answers("web.weave.local.", ["10.32.0.2"]),), is_full_sync=True)
    second = Agent(directory, second_options(options), new_records)
    second.sends_records = False
    await until(lambda: not second.server.status.problem)
    for _ in range(QUERIES):
        assert await resolve(options) == ["10.32.0.1"], "a server without records does not answer yet"
    second.send_records()
    responses = [await resolve(options)]
    async with asyncio.timeout(UNIT_TIMEOUT_S):
        while responses[-1] != ["10.32.0.2"]:
            responses.append(await resolve(options))
    assert all(addresses in (["10.32.0.1"], ["10.32.0.2"]) for addresses in responses), "the name always resolves"
    after = second.server.pid
    assert before is not None
    assert after is not None
    if after != before:
        await until(lambda: is_gone(before))
        assert await resolve(options) == ["10.32.0.2"]
    await second.stop(is_final=True)
    await until(lambda: is_gone(after))
    return before, after


def test_fatal_signal_of_the_dns_server_is_logged(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    async def scenario() -> None:
        agent = Agent(tmp_path, free_options())
        await until(lambda: not agent.server.status.problem)
        assert agent.server.pid is not None
        os.kill(agent.server.pid, signal.SIGBUS)
        await until(lambda: agent.record_requests == 2)
        await agent.stop(is_final=True)

    asyncio.run(scenario())
    assert "Fatal Python error: Bus error" in capfd.readouterr().err


def test_forwarded_queries_are_counted_and_the_next_agent_gets_the_counts(tmp_path: Path) -> None:
    async def scenario() -> None:
        options = free_options()
        first = Agent(tmp_path, options)
        await until(lambda: not first.server.status.problem)
        with socket.socket(type=socket.SOCK_DGRAM) as client:
            client.sendto(DNSRecord.question("example.com").pack(), (options.host, options.port))
            await until(lambda: ("no_response", 1) in first.server.status.forwarded)
        await first.stop()
        second = Agent(tmp_path, options)
        await until(lambda: ("no_response", 1) in second.server.status.forwarded)
        await second.stop(is_final=True)

    asyncio.run(scenario())


def test_restarted_agent_adopts_the_running_dns_server(tmp_path: Path) -> None:
    before, after = asyncio.run(hand_over(tmp_path, lambda options: options))
    assert before == after


def test_dns_server_is_replaced_without_downtime_when_its_options_change(tmp_path: Path) -> None:
    before, after = asyncio.run(hand_over(tmp_path, lambda options: replace(options, ttl_s=7)))
    assert before != after


async def send_to_stalled_server(directory: Path) -> None:
    options = free_options()
    agent = Agent(directory, options)
    await until(lambda: not agent.server.status.problem)
    stuck = agent.server.pid
    assert stuck is not None
    os.kill(stuck, signal.SIGSTOP)
    many = tuple(host_answers(f"{'x' * 60}.n{number}.weave.local.", ["10.32.0.1"]) for number in range(20_000))
    agent.server.serve(ServeNames(many, is_full_sync=True))
    assert await asyncio.wait_for(asyncio.sleep(0, "the agent goes on"), UNIT_TIMEOUT_S)
    os.kill(stuck, signal.SIGCONT)
    agent.server.serve(NAMES)
    while await resolve(options) != ["10.32.0.1"]:
        await asyncio.sleep(0.02)
    await agent.stop(is_final=True)


def test_stalled_dns_server_does_not_block_the_agent(tmp_path: Path) -> None:
    asyncio.run(send_to_stalled_server(tmp_path))


async def freeze_server(directory: Path) -> None:
    options = free_options()
    agent = Agent(directory, options)
    await until(lambda: not agent.server.status.problem)
    frozen = agent.server.pid
    assert frozen is not None
    os.kill(frozen, signal.SIGSTOP)
    await until(lambda: agent.server.pid not in (None, frozen) and not agent.server.status.problem)
    assert not Path(f"/proc/{frozen}").exists()
    await agent.stop(is_final=True)


def test_frozen_dns_server_is_replaced(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(hang_detection, "PROBE_S", 0.05)
    monkeypatch.setattr(hang_detection, "CHECK_S", 0.1)
    asyncio.run(freeze_server(tmp_path))


async def check_address_while_serving(directory: Path) -> None:
    options = free_options()
    agent = Agent(directory, options)
    await until(lambda: not agent.server.status.problem)
    await agent.server.ready()
    await agent.stop()
    await asyncio.to_thread(check_address, options, directory, host_addresses)
    await asyncio.to_thread(stop_processes, directory)
    assert not list(directory.iterdir())


def test_address_held_by_the_previous_agents_dns_server_is_not_a_conflict(tmp_path: Path) -> None:
    asyncio.run(check_address_while_serving(tmp_path))


def test_explicit_listen_address_that_is_in_use_is_an_error(tmp_path: Path) -> None:
    options = free_options()
    check_address(options, tmp_path, host_addresses)
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as holder:
        holder.bind((options.host, options.port))
        with pytest.raises(DnsServerError, match=r"Unable to start dns server: listen 127.*: Address already in use"):
            check_address(options, tmp_path, host_addresses)
    check_address(ServerOptions(host="", port=options.port), tmp_path, host_addresses)


async def inspect_worker(directory: Path) -> tuple[tuple[str, ...], str]:
    options = replace(free_options(), resolv_conf=str(directory / "resolv.conf"))
    Path(options.resolv_conf).write_text(f"nameserver [{options.host}]:{options.port}\nnameserver 127.0.0.9\n")
    agent = Agent(directory, options)
    await asyncio.wait_for(agent.server.ready(), UNIT_TIMEOUT_S)
    result = agent.server.status.upstreams, Path(f"/proc/{agent.server.pid}/status").read_text()
    await agent.stop(is_final=True)
    return result


def test_own_listen_address_is_excluded_from_the_upstream_servers(tmp_path: Path) -> None:
    assert asyncio.run(inspect_worker(tmp_path))[0] == ("127.0.0.9:53",)


@pytest.mark.skipif(os.geteuid() != 0, reason="only root has privileges to drop")
def test_dns_server_runs_as_nobody_without_capabilities(tmp_path: Path) -> None:
    status = asyncio.run(inspect_worker(tmp_path))[1]
    for line in ("Uid:" + "\t65534" * 4, "Gid:" + "\t65534" * 4, "CapPrm:\t" + "0" * 16, "NoNewPrivs:\t1"):
        assert line in status
