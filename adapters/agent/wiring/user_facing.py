"""Creates the components that serve local users and programs: the HTTP API, DNS, Docker, CNI and Kubernetes."""

from functools import partial

from adapters.agent.children.discovery import discovery
from adapters.agent.children.docker_plugin import docker_plugin
from adapters.agent.children.docker_process import DisabledProcess
from adapters.agent.children.docker_proxy import docker_proxy
from adapters.agent.children.handover import NAMES
from adapters.agent.dns.host_resolver import HostResolver
from adapters.agent.dns.listeners import Listeners
from adapters.agent.dns.process import DnsServerProcess
from adapters.agent.dns.relays import Relays
from adapters.agent.http.address_routes import AddressRoutes
from adapters.agent.http.attach_routes import AttachRoutes
from adapters.agent.http.commands import Commands
from adapters.agent.http.departure_routes import DepartureRoutes
from adapters.agent.http.dns_routes import NameRoutes
from adapters.agent.http.health_routes import HealthRoutes
from adapters.agent.http.history_routes import HistoryRoutes
from adapters.agent.http.ip_routes import IpRoutes
from adapters.agent.http.peer_routes import PeerRoutes
from adapters.agent.http.policy_routes import PolicyRoutes
from adapters.agent.http.server import HttpServer
from adapters.agent.http.service_routes import ServiceRoutes
from adapters.agent.http.status_routes import StatusRoutes
from adapters.agent.kernel.kernel_access import KernelAccess
from adapters.agent.lifecycle.hand_back import hand_back_at_shutdown
from adapters.agent.link_figures import LinkFigures
from adapters.agent.loop import Loop
from adapters.agent.mesh.network_lock import NetworkLock
from adapters.agent.migration.startup import Migration
from adapters.agent.part import AgentPart, Alarm
from adapters.agent.requests import Requests
from adapters.agent.runtimes.attachment_reader import AttachmentReader
from adapters.agent.runtimes.cni.plugin import CniPlugin
from adapters.agent.runtimes.connector import Connector
from adapters.agent.runtimes.docker.containers import DockerContainers, NamespaceSetup
from adapters.agent.runtimes.docker.findings import ContainerFindings
from adapters.agent.runtimes.docker.plugin_queries import PluginQueries
from adapters.agent.runtimes.docker.start_hold import StartHold
from adapters.agent.runtimes.netavark.plugin import NetavarkPlugin
from adapters.agent.runtimes.netavark.published_ports import PublishedPorts
from adapters.agent.status_reader import StatusReader
from adapters.agent.storage.journal import Journal
from adapters.agent.web_ui.event_stream import EventStream
from adapters.agent.web_ui.live_source import LiveSource
from adapters.agent.web_ui.past_snapshots import TopologyHistory
from adapters.agent.web_ui.routes import WebUiRoutes
from adapters.shared.log import Log
from adapters.shared.options.kubernetes import KubernetesOptions
from adapters.shared.options.settings import Settings
from core.health.problems import Problem
from core.replica import Replica
from datapath.checks import cni_result
from datapath.devices import host_addresses
from datapath.driver import KernelDriver
from datapath.firewall import dns_relay
from datapath.firewall.dns_redirect import RedirectTable
from datapath.firewall.gateway_bridge import set_rules
from datapath.firewall.published_ports import PortsTable
from datapath.gateway_guard import GatewayGuard
from datapath.port_hold import PortHold
lazy from adapters.agent.kubernetes.node_agent import node_agent
lazy from adapters.agent.kubernetes.parts import node_parts


def user_facing_parts(
    settings: Settings,
    replica: Replica,
    journal: Journal,
    loop: Loop,
    driver: KernelDriver,
    log: Log,
    *more: AgentPart,
    migration: Migration,
    links: LinkFigures | None = None,
) -> list[AgentPart]:
    """Return the components that serve local users and programs. They stop responding before the others are closed.

    `more` are further components whose problems appear in the status.
    """
    config, report, write_log = settings.config, loop.report, log.write
    requests, kernel = Requests(report), KernelAccess(loop, driver)
    hold = StartHold(replica, PortHold())
    loop.before_stop.append(hold.finish)
    if config.ephemeral_ms:
        loop.before_stop.append(partial(hand_back_at_shutdown, requests.command, write_log))
    commands, containers = Commands(requests), AttachmentReader(replica, settings, kernel)
    connector = Connector(containers, requests.submit, report)
    redirect, ports = RedirectTable(), PortsTable(config.bridge)
    dns_server = relays = None
    if config.dns:
        options, namespace = settings.dns_server, driver.dns_server_namespace
        listeners = Listeners(options, config.dns_server_addresses, namespace, redirect, host_addresses)
        relays = Relays(settings, dns_relay, write_log)
        dns_server = DnsServerProcess(options, settings.runtime, listeners, report=report, log=write_log, relays=relays)
        more = (*more, relays)
    # A node's resolver belongs to whoever manages the cluster, and every node is exposed.
    host_resolver = None if config.is_node else HostResolver(replica, dns_server, write_log)
    if host_resolver is not None:
        more = (*more, host_resolver)
    others = [
        docker_proxy(settings, write_log),
        docker_plugin(settings, write_log),
        Alarm(Problem.FIREWALL, redirect.alarm),
        Alarm(Problem.FIREWALL, ports.alarm),
        *more,
        DockerContainers(
            settings, replica, report=report, log=write_log, setup=NamespaceSetup(relays, set_rules, hold, GatewayGuard)
        ),
        discovery(settings, report, write_log),
    ]
    node = None
    cluster = settings.of(KubernetesOptions)
    if cluster is not None:
        node = node_agent(cluster, replica, requests.command, report, write_log)
        others += node_parts(node, settings, requests.command, connector, write_log)
    others += migration.parts(
        settings,
        replica,
        requests=requests,
        loop=loop,
        node=node,
        load_gateway_programs=driver.load_gateway_programs,
        log=write_log,
    )
    others.append(NetworkLock(settings.data, requests, lambda: replica.mesh.in_sync))
    status = StatusReader(replica, journal, dns_server, others, links)
    served = [
        StatusRoutes(status, kernel),
        HealthRoutes(status),
        HistoryRoutes(settings, status),
        PeerRoutes(requests, replica.allocator.is_catching_up),
        DepartureRoutes(status),
        AttachRoutes(
            settings,
            requests,
            kernel,
            report,
            replica.attachments.namespaces,
            host_resolver.settle if host_resolver else None,
        ),
        IpRoutes(settings, status, commands),
        AddressRoutes(replica),
        NameRoutes(settings, status, commands),
        ServiceRoutes(status, commands),
        PolicyRoutes(status, commands, kernel),
        ContainerFindings(status),
        PluginQueries(replica, status),
        CniPlugin(containers, requests.submit, connector, node, write_log, find_missing=cni_result.missing),
        NetavarkPlugin(settings, connector, containers, PublishedPorts(loop, ports), dns_server),
        WebUiRoutes(EventStream(LiveSource(replica, status, kernel)), TopologyHistory.of(settings)),
        *others,
    ]
    return [
        requests,
        HttpServer(settings, served, loop, replica.mesh.sessions.plaintext_rule.is_insider),
        dns_server or DisabledProcess(NAMES, settings.runtime),
        *served,
    ]
