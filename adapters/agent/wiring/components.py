"""Creates the agent's state machine, its kernel driver and its components, in the order in which they start.

This module and `user_facing.py` are the only ones that know all components.
"""

import random
import secrets
from collections.abc import Callable
from dataclasses import dataclass, replace

from adapters.agent.children.handover import ChildProcess
from adapters.agent.health_checks.checker import Checker
from adapters.agent.health_checks.return_paths import ReturnPathChecker
from adapters.agent.kernel.address_prober import AddressProber
from adapters.agent.kernel.device_readiness import DeviceReadiness
from adapters.agent.lifecycle.configuration import Configuration
from adapters.agent.lifecycle.startup import Start
from adapters.agent.link_figures import LinkFigures
from adapters.agent.loop import Loop, StateMachine
from adapters.agent.mesh.handshake import load_key_exchange
from adapters.agent.mesh.host_log import HostLog
from adapters.agent.mesh.keyring import Keyring
from adapters.agent.mesh.network_lock import load_identity
from adapters.agent.mesh.transport import Transport
from adapters.agent.migration.startup import Migration
from adapters.agent.part import AgentPart, Alarm, Reporter
from adapters.agent.runtimes.bridges import RuntimeBridges
from adapters.agent.storage.journal import Journal
from adapters.agent.watchers.disk_watch import DiskWatch
from adapters.agent.watchers.housekeeping import Housekeeping
from adapters.agent.watchers.kernel_watch import ForeignRulesWatch, KernelWatch
from adapters.agent.watchers.sleeve_watch import SleeveWatch
from adapters.agent.watchers.traffic_watch import TrafficWatch
from adapters.agent.watchers.underlay_watch import PeriodicJob, UnderlayWatch
from adapters.agent.wiring.user_facing import user_facing_parts
from adapters.shared.dns.resolv_conf import servers_of_docker
from adapters.shared.log import Log
from adapters.shared.options.recording import RecordingOptions
from adapters.shared.options.settings import Settings
from core.config import Recovered
from core.health.problems import Problem
from core.replica import Replica
from datapath.devices.duplicate_address_detection import Prober
from datapath.devices.neighbour_table import raise_limits
from datapath.devices.routes import UnderlayCache
from datapath.driver import KernelDriver
from datapath.firewall import dns_redirect, return_path
from datapath.firewall.iptables_accept import legacy_fingerprint
from datapath.monitor import Monitor
from datapath.sleeve.process import Sleeve
lazy from adapters.agent.storage.recorder import RecordedReplica, Recorder, Recording


@dataclass(frozen=True, slots=True)
class Components:
    """An agent that has not started yet."""

    loop: Loop
    parts: tuple[AgentPart, ...]
    launch_warnings: Callable[[], str]
    """Returns the lines for the launching command, once the parts have started."""


def create_components(
    start: Start, journal: Journal, recovered: Recovered, *, log: Log, worker: ChildProcess, migration: Migration
) -> Components:
    """Create all components. `recovered` is the content of the journal, and `worker` is the sleeve's process.

    Raises: StartError.
    """
    config, identity = load_identity(start, has_journal=bool(recovered.streams), log=log.write)
    settings, key = replace(start.settings, config=config), start.key
    assert (key is not None) == config.has_password, "a key is required if and only if a password is set"
    if config.has_password:
        load_key_exchange()
    entropy = secrets.randbits(128)
    replica = Replica(config, recovered, random.Random(entropy))
    state_machine, recording = _recorded(replica, settings, recovered, entropy, log)
    keyring, sleeve = Keyring(), Sleeve(worker, settings.runtime)
    driver = KernelDriver(
        config.bridge,
        config.vxlan_port,
        host=settings.host,
        docker_bridge=settings.dns_server.docker_bridge,
        secret_of=keyring.secret_of,
        local_address_of=keyring.local_address_of,
        sleeve=sleeve,
        resolvers=servers_of_docker,
    )
    if not config.dns:
        dns_redirect.remove()
    loop = Loop(state_machine, journal, driver, log=log.write)
    jobs = [
        PeriodicJob("the check for bridge loops", Problem.BRIDGE_LOOP, driver.loops.check, 1, log.write),
        PeriodicJob("raising the neighbour cache limits", Problem.NEIGHBOUR_CACHE, raise_limits, 5, log.write),
        DiskWatch(settings.data, log.write),
        Reporter(loop.problems),
        Alarm(Problem.FIREWALL, driver.udp_flows.alarm),
        *(Reporter(part.problems) for part in recording),
    ]
    links = LinkFigures(replica.mesh, sleeve.link_quality, driver.traffic)
    configuration = Configuration(start, lambda: replica.mesh.in_sync, log.write)
    host_log = HostLog(replica.mesh.sessions, log.write)
    replica.mesh.sessions.listeners += (host_log,)
    parts: list[AgentPart] = [
        Transport(
            loop.report,
            port=config.port,
            host=settings.host,
            key=key,
            identity=identity,
            keyring=keyring,
            take_stream=sleeve.take_stream,
            on_dial_failed=host_log.dial_failed,
            log=log.write,
        ),
        KernelWatch(Monitor(config.bridge, config.vxlan_port, is_covered=driver.is_covered), loop.report),
        DeviceReadiness(replica.reconciler),
        ForeignRulesWatch(driver, legacy_fingerprint, loop),
        RuntimeBridges(settings.proxy, driver, loop.report),
        SleeveWatch(sleeve, loop.report, log.write),
        AddressProber(Prober(config.bridge), loop.report, log.write),
        TrafficWatch(replica, driver.take_active_destinations, loop),
        Checker(loop.report),
        ReturnPathChecker(loop.report, return_path.ensure),
        Housekeeping(replica, log, loop.report),
        UnderlayWatch(replica, UnderlayCache(config.bridge), loop),
        *user_facing_parts(
            settings, replica, journal, loop, driver, log, *jobs, configuration, migration=migration, links=links
        ),
        *recording,
    ]
    return Components(loop, tuple(parts), configuration.launch_warnings)


def _recorded(
    replica: Replica, settings: Settings, recovered: Recovered, entropy: int, log: Log
) -> tuple[StateMachine, list[AgentPart]]:
    """Return the state machine, and the component that records its events if that is enabled."""
    options = settings.of(RecordingOptions)
    if options is None:
        return replica, []
    recorder = Recorder(options.file, size_max=options.size_max, log=log.write)
    return RecordedReplica(replica, recorder), [Recording(recorder, settings.config, recovered, entropy)]
