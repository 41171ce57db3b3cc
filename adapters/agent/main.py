"""The agent's main module: creates its components, starts them in order, and closes them in reverse order.

`weave launch` starts a process that calls `run`, which returns when the agent is stopped. This is the only module that
knows all components.

Startup is all or nothing: if it cannot succeed, the agent prints a one-line error before it has changed anything on the
host. After a stop the kernel keeps forwarding, so containers do not notice a restart.
"""

from __future__ import annotations

import asyncio
import contextlib
import gc
import os
import random
import secrets
import signal
import sys
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path

from adapters.agent.children.docker_plugin import docker_plugin
from adapters.agent.children.docker_process import DisabledProcess
from adapters.agent.children.docker_proxy import docker_proxy
from adapters.agent.children.handover import NAMES, SLEEVE, ChildProcess, module_command, stop_processes
from adapters.agent.children.preloaded import PreloadedProcess
from adapters.agent.dns.listeners import Listeners
from adapters.agent.dns.process import DnsServerProcess, check_address
from adapters.agent.dns.relays import Relays
from adapters.agent.health_checks.checker import Checker
from adapters.agent.http.address_routes import AddressRoutes
from adapters.agent.http.attach_routes import AttachRoutes
from adapters.agent.http.commands import Commands
from adapters.agent.http.dns_routes import NameRoutes
from adapters.agent.http.history_routes import HistoryRoutes
from adapters.agent.http.ip_routes import IpRoutes
from adapters.agent.http.peer_routes import PeerRoutes
from adapters.agent.http.policy_routes import PolicyRoutes
from adapters.agent.http.server import HttpServer
from adapters.agent.http.service_routes import ServiceRoutes
from adapters.agent.http.status_routes import StatusRoutes
from adapters.agent.kernel.address_prober import AddressProber
from adapters.agent.kernel.device_readiness import DeviceReadiness
from adapters.agent.kernel.kernel_access import KernelAccess
from adapters.agent.kubernetes.cluster_change import prepare_node
from adapters.agent.kubernetes.node_agent import node_agent
from adapters.agent.kubernetes.parts import node_parts
from adapters.agent.lifecycle.configuration import Configuration
from adapters.agent.lifecycle.hand_back import hand_back_at_shutdown
from adapters.agent.lifecycle.open_file_limit import raise_limit
from adapters.agent.lifecycle.service_managers import notify_service_manager
from adapters.agent.lifecycle.startup import Start
from adapters.agent.loop import Loop, StateMachine
from adapters.agent.mesh.keyring import Keyring
from adapters.agent.mesh.transport import Transport
from adapters.agent.migration.gateway import MigrationPart
from adapters.agent.migration.kubernetes.kernel import Kernel
from adapters.agent.migration.kubernetes.parts import migration_parts
from adapters.agent.migration.kubernetes.switch import Switch, await_switch
from adapters.agent.migration.stale_flows import StaleFlows
from adapters.agent.part import AgentPart, Alarm, StartError
from adapters.agent.requests import Requests
from adapters.agent.runtimes.attachment_reader import AttachmentReader
from adapters.agent.runtimes.bridges import RuntimeBridges
from adapters.agent.runtimes.cni.install import READY
from adapters.agent.runtimes.cni.plugin import CniPlugin
from adapters.agent.runtimes.connector import Connector
from adapters.agent.runtimes.docker.parts import container_parts
from adapters.agent.runtimes.netavark.plugin import NetavarkPlugin
from adapters.agent.runtimes.netavark.published_ports import PublishedPorts
from adapters.agent.status_reader import StatusReader
from adapters.agent.storage.journal import HISTORY_FILE, Journal
from adapters.agent.storage.recorder import RecordedReplica, Recorder, Recording
from adapters.agent.watchers.housekeeping import Housekeeping
from adapters.agent.watchers.kernel_watch import ForeignRulesWatch, KernelWatch
from adapters.agent.watchers.sleeve_watch import SleeveWatch
from adapters.agent.watchers.traffic_watch import TrafficWatch
from adapters.agent.watchers.underlay_watch import PeriodicJob, UnderlayWatch
from adapters.agent.web_ui.event_stream import EventStream
from adapters.agent.web_ui.live_source import LiveSource
from adapters.agent.web_ui.past_snapshots import TopologyHistory
from adapters.agent.web_ui.routes import WebUiRoutes
from adapters.shared import saved_config
from adapters.shared.agent_process import LOG
from adapters.shared.jobs import keep_running, report_failure
from adapters.shared.log import Log
from adapters.shared.options.kubernetes import KubernetesOptions
from adapters.shared.options.recording import RecordingOptions
from adapters.shared.options.settings import FEATURES, Settings
from adapters.shared.options.values import mtu_min
from adapters.shared.peer_name import JOURNAL_FILE, delete_peer_name, keep_name
from adapters.shared.weave_net.handover import await_turn
from adapters.shared.weave_net.paths import gateway_socket
from core.config import Config
from core.defaults import MTU_OVERHEAD
from core.health.diagnostic import Finding
from core.kernel.desired_interfaces import dns_server_addresses
from core.log_level import LogLevel
from core.replica import Replica
from core.types import IPV6
from datapath.checks.kernel_features import has_esp_ipv6, has_ipv6, missing_features, why_no_esp
from datapath.devices import container_interfaces, gateway_link, host_addresses, interfaces, tap
from datapath.devices.duplicate_address_detection import Prober
from datapath.devices.neighbour_table import raise_limits
from datapath.devices.routes import UnderlayCache, overlapping_route, underlay_mtu
from datapath.driver import KernelDriver
from datapath.firewall import agent_ports, dns_redirect, dns_relay, docker_bridge_dns, published_ports, retired_tables
from datapath.firewall.dns_redirect import RedirectTable
from datapath.firewall.iptables_accept import legacy_fingerprint
from datapath.firewall.overlay_firewall import unsupported_reason as why_no_guard
from datapath.firewall.published_ports import PortsTable
from datapath.migration import adopted_connections, gateway_uplink, pod_adoption
from datapath.netlink.events import Monitor
from datapath.netns import run_in
from datapath.sleeve.process import Sleeve

READY_TIMEOUT_S = 15.0
"""How long `weave launch` waits for the helper processes once the agent is running, before it reports them as late."""
COLLECT_AFTER = 10_000
"""The garbage collector's generation 0 threshold. The facts of a large network are a million objects without cycles,
which Python's default of 700 would scan over and over."""
MIGRATION_KERNEL = Kernel(pod_adoption, gateway_uplink, adopted_connections.adopt)


def run(start: Start, ready_fd: int | None = None) -> int:
    """Run an agent until it is stopped; return the exit status.

    The agent writes `ok` to `ready_fd` once it is running, or else the reason why it cannot start.
    """
    raise_limit()
    gc.set_threshold(COLLECT_AFTER)
    try:
        warning = _check_host(start.settings)
        settings, moved = prepare_node(start.settings, _has_containers, partial(_discard_cluster, start.settings))
        warning = "; ".join(filter(None, (warning, moved)))
        sleeve = PreloadedProcess(module_command("datapath.sleeve"))
        settings, switch = await_switch(_adapted_to_host(settings), MIGRATION_KERNEL, sleeve.preload)
        start = replace(start, settings=settings)
        if not await_turn(start.settings.runtime, sleeve.preload):
            raise StartError("'weave import' exited before it stopped Weave Net")
        if start.settings.config.dns:
            check_address(start.settings.dns_server, start.settings.runtime, host_addresses)
        asyncio.run(_serve(start, warning, lambda text: report_to_launcher(ready_fd, text), sleeve, switch))
    except StartError as error:
        print(f"FATA: {error}", file=sys.stderr, flush=True)
        report_to_launcher(ready_fd, str(error))
        return 1
    return 0


def reset(settings: Settings) -> None:
    """Remove all kernel objects, the journal, the history, the peer name and the saved configuration.

    No agent may run. Raises: JournalError.
    """
    # Holding the journal's lock proves that no agent is running.
    with _journal(settings, post=lambda *_: None):
        _remove_network(settings)
        for file_name in (name for feature in FEATURES for name in feature.state_files):
            (settings.data / file_name).unlink(missing_ok=True)
        delete_peer_name(settings.data)
        saved_config.delete(settings.data)


def stop_leftovers(runtime: Path) -> None:
    """Stop the sleeve and remove the DNS redirect, because no other agent will start."""
    stop_processes(runtime, (SLEEVE,))
    tap.set_down()
    dns_redirect.remove()


def lacking() -> tuple[str, ...]:
    """Return one line for each feature that this host lacks, with what to do; empty when an agent can run."""
    return missing_features()


def diagnose_host(settings: Settings) -> Iterator[Finding]:
    """Run the checks of `weave doctor`. Any change made for a check is undone."""
    from adapters.agent.doctor.host_checks import host_findings
    from datapath.checks.diagnostics import LaunchSettings, kernel_findings

    config = settings.config
    case = LaunchSettings(
        bridge=config.bridge,
        port=config.vxlan_port,
        mtu=0 if settings.mtu_is_default else config.mtu,
        overhead=MTU_OVERHEAD,
        ranges=() if config.universe is None else tuple(map(str, config.universe.parts)),
        peers=config.targets,
        has_password=config.has_password,
        is_node=config.is_node,
    )
    yield from kernel_findings(case)
    yield from host_findings(settings)


async def _serve(
    start: Start, warning: str, notify: Callable[[str], None], worker: ChildProcess, switch: Switch | None
) -> None:
    """Start all components, run until the agent is stopped, then close them. `notify` reports to the launching command.

    Raises: StartError.
    """
    settings, config, key = start.settings, start.settings.config, start.key
    assert (key is not None) == config.has_password, "a key is required if and only if a password is set"
    settings.runtime.mkdir(parents=True, exist_ok=True, mode=0o700)
    log = Log(settings.runtime / LOG, sys.stderr, level=settings.level)
    journal, recovered = Journal.open(
        settings.data / JOURNAL_FILE,
        config.peer,
        post=asyncio.get_running_loop().call_soon_threadsafe,
        history_size_max=settings.history_size_max,
    )
    name_notes = keep_name(settings.data, config.peer, is_given=settings.is_name_explicit)
    for text in filter(None, (warning, *journal.recovered_notes, *name_notes)):
        log.write(LogLevel.WARNING, text)
    entropy = secrets.randbits(128)
    replica = Replica(config, recovered, random.Random(entropy))
    state_machine: StateMachine = replica
    recording = list[AgentPart]()
    recording_options = settings.of(RecordingOptions)
    if recording_options is not None:
        recorder = Recorder(recording_options.file, size_max=recording_options.size_max, log=log.write)
        state_machine = RecordedReplica(replica, recorder)
        recording = [Recording(recorder, config, recovered, entropy)]
    keyring, sleeve = Keyring(), Sleeve(worker, settings.runtime)
    driver = KernelDriver(
        config.bridge,
        config.vxlan_port,
        host=settings.host,
        docker_bridge=settings.dns_server.docker_bridge,
        secret_of=keyring.secret_of,
        local_address_of=keyring.local_address_of,
        sleeve=sleeve,
    )
    if not config.dns:
        dns_redirect.remove()
    loop = Loop(state_machine, journal, driver, log=log.write)
    jobs = [
        PeriodicJob("the check for bridge loops", driver.loops.check, 1, log.write),
        PeriodicJob("raising the neighbour cache limits", raise_limits, 5, log.write),
        PeriodicJob("removing the firewall tables of older versions", retired_tables.check, 60, log.write),
        Alarm(loop.job_failures.alarm),
        Alarm(driver.udp_flows.alarm),
    ]
    configuration = Configuration(start, lambda: replica.mesh.in_sync, log.write)
    parts: list[AgentPart] = [
        Transport(
            loop.report,
            port=config.port,
            host=settings.host,
            key=key,
            keyring=keyring,
            take_stream=sleeve.take_stream,
            log=log.write,
        ),
        KernelWatch(Monitor(config.bridge, config.vxlan_port), loop.report),
        DeviceReadiness(replica.reconciler),
        ForeignRulesWatch(driver, legacy_fingerprint, loop),
        RuntimeBridges(settings.proxy, driver, loop.report),
        SleeveWatch(sleeve, loop.report, log.write),
        AddressProber(Prober(config.bridge), loop.report, log.write),
        TrafficWatch(replica, driver.take_active_destinations, loop),
        Checker(loop.report),
        Housekeeping(replica, log, loop.report),
        UnderlayWatch(replica, UnderlayCache(config.bridge), loop),
        *user_facing_parts(settings, replica, journal, loop, driver, log, *jobs, configuration, switch=switch),
        *recording,
    ]
    try:
        await _run(parts, loop, log, config, lambda text: notify(text + configuration.launch_warnings()))
    finally:
        for part in reversed(parts):
            await _close(part, is_final=loop.is_final)
        loop.close()
        if loop.is_final:
            stop_leftovers(settings.runtime)


def user_facing_parts(
    settings: Settings,
    replica: Replica,
    journal: Journal,
    loop: Loop,
    driver: KernelDriver,
    log: Log,
    *more: AgentPart,
    switch: Switch | None = None,
) -> list[AgentPart]:
    """Return the components that serve local users and programs. They stop responding before the others are closed.

    `more` are further components whose alarms appear in the status.
    """
    config, report, write_log = settings.config, loop.report, log.write
    requests, kernel = Requests(report), KernelAccess(loop, driver)
    if config.ephemeral_ms:
        loop.before_stop = partial(hand_back_at_shutdown, requests.command, write_log)
    commands, containers = Commands(requests), AttachmentReader(replica, settings, kernel)
    connector = Connector(containers, requests.submit, report)
    dns_server, redirect, ports = None, RedirectTable(), PortsTable(config.bridge)
    if config.dns:
        options, namespace = settings.dns_server, driver.dns_server_namespace
        listeners = Listeners(options, config.dns_server_addresses, namespace, redirect, host_addresses)
        relays = Relays(settings, dns_relay, write_log)
        dns_server = DnsServerProcess(options, settings.runtime, listeners, report=report, log=write_log, relays=relays)
        more = (*more, relays)
    others = [
        docker_proxy(settings, write_log),
        docker_plugin(settings, write_log),
        Alarm(redirect.alarm),
        Alarm(ports.alarm),
    ]
    others += [*more, *container_parts(settings, replica, report, write_log)]
    others.append(
        MigrationPart(settings, replica, requests, partial(gateway_link.ensure, driver.program_fds), write_log)
    )
    if config.seed.is_imported and config.dns and not config.is_node:
        keep_dns_rules = partial(docker_bridge_dns.check, settings.dns_server.docker_bridge)
        others.append(PeriodicJob("keeping Weave Net's firewall rules for DNS", keep_dns_rules, 30, write_log))
    if config.runs_gateway:
        others.append(StaleFlows(gateway_socket(settings.data), replica.facts.peers, run_in, write_log))
    node = None
    cluster = settings.of(KubernetesOptions)
    if cluster is not None:
        node = node_agent(cluster, replica, requests.command, report, write_log)
        others += node_parts(node, settings, requests.command, connector, write_log)
        if switch is not None:
            others += migration_parts(
                switch, node, settings, replica, submit=requests.command, loop=loop, log=write_log
            )
    status = StatusReader(replica, journal, dns_server, others)
    history = HistoryRoutes(settings, replica)
    served = [
        StatusRoutes(status, kernel),
        history,
        PeerRoutes(requests),
        AttachRoutes(settings, requests, kernel, report, replica.attachments.namespaces),
        IpRoutes(settings, status, commands),
        AddressRoutes(replica),
        NameRoutes(settings, status, commands),
        ServiceRoutes(status, commands),
        PolicyRoutes(status, commands, containers, kernel),
        CniPlugin(containers, requests.submit, connector, node),
        NetavarkPlugin(settings, connector, containers, PublishedPorts(loop, ports), dns_server),
        WebUiRoutes(EventStream(LiveSource(replica, status, kernel)), TopologyHistory.of(settings), history.answer),
        *others,
    ]
    return [
        requests,
        HttpServer(settings, served, loop),
        dns_server or DisabledProcess(NAMES, settings.runtime),
        *served,
    ]


async def _run(parts: Sequence[AgentPart], loop: Loop, log: Log, config: Config, notify: Callable[[str], None]) -> None:
    """Start all components and run them until the loop exits. Raises: StartError."""
    for signal_number in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(signal_number, loop.stop)
    for part in parts:
        await part.start()
    log.write(LogLevel.INFO, f"weave {config.version}; our name is {config.peer}({config.nickname})")
    if config.has_password and not config.esp:
        log.write(LogLevel.INFO, f"IPsec is unavailable, falling back to userspace encryption (sleeve): {why_no_esp()}")
    how = "via untrusted networks is encrypted" if config.has_password else "is unencrypted"
    log.write(LogLevel.INFO, f"Communication between peers {how}.")
    loop.begin(parts)
    tasks = [asyncio.create_task(keep_running(part.job or type(part).__name__, part.run)) for part in parts]
    tasks.append(asyncio.create_task(notify_when_ready(parts, log, notify)))
    tasks[-1].add_done_callback(partial(_fail_on_exception, loop))
    try:
        notify_service_manager()
        await loop.run()
        log.write(LogLevel.INFO, "stopping; the kernel keeps forwarding traffic")
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


async def _close(part: AgentPart, *, is_final: bool) -> None:
    """Close a component. If that fails, the others and the journal must still be closed."""
    try:
        await part.close(is_final=is_final)
    except Exception as error:
        report_failure(f"closing {type(part).__name__}", error)


def _fail_on_exception(loop: Loop, task: asyncio.Task[None]) -> None:
    error = None if task.cancelled() else task.exception()
    if error is not None:
        loop.fail(error, "waiting for the components failed")


async def notify_when_ready(parts: Sequence[AgentPart], log: Log, notify: Callable[[str], None]) -> None:
    """Notify the launching command that the agent is running, and of any helper processes that are not ready yet."""
    readiness = {part.name: asyncio.create_task(part.ready()) for part in parts if part.name}
    try:
        if readiness:
            await asyncio.wait(readiness.values(), timeout=READY_TIMEOUT_S)
        missing = " and ".join(name for name, task in readiness.items() if not task.done())
        if missing:
            log.write(LogLevel.WARNING, f"the agent is running; still waiting for {missing}")
        notify(f"ok\nnot ready yet: {missing}; requests will wait" if missing else "ok")
        await asyncio.gather(*readiness.values())
        if missing:
            log.write(LogLevel.INFO, f"{missing}: ready")
    finally:
        for task in readiness.values():
            task.cancel()


def _adapted_to_host(settings: Settings) -> Settings:
    """Return the settings with the values that depend on the host: whether it has ESP, and the MTU."""
    has_esp = settings.config.has_password and not why_no_esp()
    config = replace(
        settings.config, fastdp_ipv6=has_ipv6(), esp=has_esp, esp_ipv6=has_esp and has_ipv6() and has_esp_ipv6()
    )
    if settings.mtu_is_default:
        config = replace(
            config,
            learns_mtu=True,
            mtu=max(mtu_min(config.universe), underlay_mtu(config.targets, ignore_device=config.bridge) - MTU_OVERHEAD),
        )
    # Without a password only these rules keep containers out of the mesh, so failing to write them raises an alarm.
    config = replace(config, guards_macs=True, guards_ports=not config.has_password or agent_ports.is_supported())
    config = replace(config, runs_gateway=gateway_socket(settings.data).parent.exists())
    if config.dns:
        addresses = dns_server_addresses(has_ipv6=has_ipv6())
        config = replace(config, dns_server_addresses=addresses)
    return replace(settings, config=config)


def _check_host(settings: Settings) -> str:
    """Check that an agent can work on this host; return a warning, or an empty text.

    Raises: StartError.
    """
    missing = missing_features()
    if missing:
        raise StartError("; ".join(missing))
    config = settings.config
    if config.has_password and (why := why_no_guard()):
        raise StartError(why)
    if config.universe is None:
        return ""
    if any(part.family == IPV6 for part in config.universe.parts) and not has_ipv6():
        raise StartError(
            f"--ipalloc-range {config.universe} includes IPv6, but IPv6 is disabled in this kernel: boot without "
            "'ipv6.disable=1', or load the ipv6 module (CONFIG_IPV6)"
        )
    overlaps = [overlapping_route(str(part), ignore_device=config.bridge) for part in config.universe.parts]
    conflicts = ", ".join(filter(None, overlaps))
    if not conflicts:
        return ""
    # A host that has run before may have containers, which need their agent.
    if settings.range_is_default and not (settings.data / JOURNAL_FILE).exists():
        raise StartError(
            f"Default --ipalloc-range {config.universe} overlaps with existing route on host ({conflicts}). "
            "You must pick another range and set it on all hosts."
        )
    return f"--ipalloc-range {config.universe} overlaps with existing route on host: {conflicts}"


def _remove_network(settings: Settings) -> None:
    """Remove all kernel objects, the journal and the history. The caller holds the journal's lock."""
    config = settings.config
    driver = KernelDriver(config.bridge, config.vxlan_port, docker_bridge=settings.dns_server.docker_bridge)
    driver.remove_all()
    published_ports.remove()
    driver.close()
    for name in (JOURNAL_FILE, HISTORY_FILE):
        # Damaged files that were moved aside are next to the database files.
        for pattern in (name, f"{name}-*", f"{name}.corrupt-*"):
            for file in settings.data.glob(pattern):
                file.unlink(missing_ok=True)
    (settings.runtime / READY).unlink(missing_ok=True)


def _discard_cluster(settings: Settings) -> None:
    """Discard the state of a node's previous cluster, but keep its name and options. Raises: JournalError, OSError."""
    with _journal(settings, post=lambda *_: None):
        stop_leftovers(settings.runtime)
        _remove_network(settings)


def _has_containers() -> bool:
    """Return whether a container is attached. Raises: OSError."""
    return any(link.kind == "veth" and container_interfaces.parse_alias(link.alias) for link in interfaces.interfaces())


@contextlib.contextmanager
def _journal(settings: Settings, post: Callable[..., object]) -> Iterator[Journal]:
    journal, _ = Journal.open(settings.data / JOURNAL_FILE, settings.config.peer, post=post)
    try:
        yield journal
    finally:
        journal.close()


def report_to_launcher(ready_fd: int | None, text: str) -> None:
    """Send the result of the start to the command that is waiting for it, if there is one."""
    if ready_fd is not None:
        with contextlib.suppress(OSError):
            os.write(ready_fd, f"{text}\n".encode())
            os.close(ready_fd)
