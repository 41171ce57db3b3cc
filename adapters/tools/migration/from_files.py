"""`weave import REPORT PS` and `--names`: migrate a host on which Weave Net is already stopped.

REPORT and PS are the saved output of Weave Net's `weave report` and `weave ps`. The command marks the containers'
interfaces (`interfaces.py`), and prints the `weave launch` command that adopts them. After that launch, `--names`
registers the DNS records.

Unlike in a live migration, no gateway connects the two networks, so migrated hosts cannot reach unmigrated ones.
"""

import json
import shlex

from adapters.command.common import container_of, request_or_fail
from adapters.shared.command_line import Failure, show
from adapters.shared.options.values import MTU_MAX
from adapters.shared.weave_net.programs import run
from adapters.shared.weave_net.report import OldReport, parse_report
from adapters.tools.migration import autostart, checklist, interfaces, labels
from adapters.tools.migration.host import cidrs_of, docker, is_agent_running, links, log
from adapters.tools.migration.report_files import OldContainer, options_of
from adapters.tools.migration.router import Router
from adapters.tools.migration.state import Phase, State, load
from core.defaults import BRIDGE, EXPOSED_HOLDER, EXTERN, MTU_MIN
from core.kernel.ifnames_and_macs import mac_of
from core.types import PeerName


def take_over(report_text: str, containers: tuple[OldContainer, ...], *, is_dry: bool) -> int:
    """Mark what runs on this host, and print the launch; return the exit status. Raises: Failure, DockerError."""
    report = parse_report(json.loads(report_text))
    checklist.check_addresses(report)
    if not is_dry:
        _refuse_beside_an_agent(report.port)
    # Without Docker no container could be adopted, so nothing may be removed either.
    router = Router.find()
    adopted = [_adopt(report, item, is_dry=is_dry) for item in containers if item.name != EXPOSED_HOLDER]
    for item in containers:
        if item.name == EXPOSED_HOLDER and item.cidrs:
            log(f"{EXPOSED_HOLDER} {' '.join(item.cidrs)}: after the launch, run 'weave expose {' '.join(item.cidrs)}'")
    if not is_dry:
        _retire(router, report_text, report)
    if report.is_encrypted:
        log("the password is in no report: launch with WEAVE_PASSWORD, or --password, on all hosts")
    mtus = {min(interface.mtu, MTU_MAX) for container_interfaces in adopted for interface in container_interfaces}
    args = options_of(report, mtus.pop() if len(mtus) == 1 and min(mtus) >= MTU_MIN else None)
    if router is not None:
        args[: len(args) - len(report.targets)] += router.options.of_proxy(router.host_path)
    show(f"weave launch {shlex.join(args)}\n")
    return 0 if all(adopted) else 1


def add_names(report: OldReport) -> int:
    """Register the DNS records that Weave Net had on this host, and the containers' labels; return the exit status.

    Raises: Failure, DockerError.
    """
    known = {(entry["Hostname"], entry["Address"]) for entry in json.loads(request_or_fail("GET", "/name"))}
    failures = labels.carry_over(BRIDGE)
    for text in failures:
        log(f"WARNING: not carried over: {text}")
    status = 1 if failures else 0
    for entry in report.own_entries:
        if (entry.name, entry.address) in known:
            continue
        try:
            holder = entry.holder if entry.holder in (EXTERN, EXPOSED_HOLDER) else container_of(entry.holder).name
            request_or_fail("POST", f"/name/{holder}", [("fqdn", entry.name), ("address", entry.address)])
            show(f"{entry.name} {entry.address} {holder[:12]}\n")
        except Failure as failure:
            log(f"{entry.name} {entry.address}: not registered, {failure}")
            status = 1
    return status


def _adopt(report: OldReport, item: OldContainer, *, is_dry: bool) -> list[interfaces.Interface]:
    """Mark the interfaces of one container; return none, and print what to do, if that fails."""
    try:
        container_of(item.name)
        endpoints = interfaces.endpoints_of(docker("GET", f"/containers/{item.name}/json"))
        own_interfaces = list(interfaces.of_container(item.name, item.name, interfaces.ports(BRIDGE), endpoints))
        if not own_interfaces:
            raise Failure(f"it has no interface that is connected to the bridge {BRIDGE}")
        if missing := set(item.cidrs).difference(*(interface.cidrs for interface in own_interfaces)):
            raise Failure(f"its interface {own_interfaces[0].ifname} has lost the address {' '.join(sorted(missing))}")
        for interface in () if is_dry else own_interfaces:
            # Without a ring to inherit, the agent adopts only the MAC addresses that it would have chosen.
            keeps_mac = report.has_ring or not report.universe or bool(interface.endpoint)
            own_mac = mac_of(PeerName(report.name), interface.container, interface.ifname)
            interfaces.mark(interface, "" if keeps_mac else own_mac)
    except Failure as failure:
        hint = f"after the launch, run 'weave attach {' '.join(item.cidrs)} {item.name}'"
        log(f"{item.name} {' '.join(item.cidrs)}: not taken over, {failure}; {hint}")
        return []
    cidrs = " ".join(cidr for interface in own_interfaces for cidr in interface.cidrs)
    log(f"{item.name} {cidrs}: {'would be taken over' if is_dry else 'taken over'}")
    return own_interfaces


def _retire(router: Router | None, report_text: str, report: OldReport) -> None:
    """Keep Weave Net from coming back, and record its ring for `weave import --finish`."""
    saved = load() or State(Phase.MIGRATED, report_text, restart_policy=router.restart_policy if router else "no")
    saved.save()
    if router is not None:
        router.set_restart_policy("no")
    autostart.retire(saved)
    interfaces.remove_router_devices(report.port)
    if cidrs_of(links().get(BRIDGE, {})):
        interfaces.mark_exposed(BRIDGE)
    if report.has_ring:
        log("when all hosts are migrated, run 'weave import --finish' on one of them")


def _refuse_beside_an_agent(port: int) -> None:
    if is_agent_running():
        raise Failure("weave is running, and takes over containers only when it starts: run 'weave stop' first")
    if run("ss", "-Hltn", "sport", "=", f":{port}"):
        raise Failure(f"something listens on port {port}: stop Weave Net first, with its own 'weave stop'")
