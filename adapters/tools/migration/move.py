"""`weave import [--first]`: moves this host from the running Weave Net to weavenet.

1. Check that the host can be migrated. On the first host, start the gateway between the two networks (`gateway.py`).
2. Mark the containers' interfaces, so that the agent adopts them (`interfaces.py`).
3. Stop Weave Net's router, and start the agent (`switch.py`).
4. Pass the containers' labels, and Weave Net's allocations, host addresses, DNS records and peers, to the agent.

Until the agent is connected, a failure puts the host back on Weave Net. After that, other hosts know that this host has
claimed its address ranges, so there is no rollback: repeating the command completes the remaining steps.
"""

import json
import shlex
from collections.abc import Callable, Sequence

from adapters.command.common import request_or_fail
from adapters.shared import etc_default_weave, systemd_unit
from adapters.shared.command_line import Failure
from adapters.shared.docker.client import DockerError
from adapters.shared.journal_query import JOURNAL_FILE
from adapters.shared.last_launch import settings_of
from adapters.shared.options.values import MTU_MAX
from adapters.shared.weave_net.api import RouterError
from adapters.shared.weave_net.paths import GATEWAY_CONTAINER
from adapters.shared.weave_net.preflight import check_connections, check_first_host, first_host, gateway_name
from adapters.shared.weave_net.report import OldReport
from adapters.shared.weave_net.router_options import identity_options
from adapters.tools.migration import (
    autostart,
    checklist,
    gateway,
    interfaces,
    labels,
    leftovers,
    revert,
    state,
    switch,
    units,
)
from adapters.tools.migration.host import cidrs_of, docker, is_agent_running, links, log, wait_until_empty
from adapters.tools.migration.router import Router
from adapters.tools.migration.state import Phase, State
from core.defaults import ENDPOINT
from core.persistence.saved_container_settings import DOCKER_ID

CONNECT_TIMEOUT_S = 90.0
ATTEMPTS_MAX = 5
"""A switch is tried again when Weave Net has moved a range while the agent was loading."""
NO_ROUTER = (
    "there is no container 'weave' with Weave Net's router; set WEAVE_CONTAINER_NAME if it has another name. "
    "Weave Net must be running for a live migration"
)
NO_GATEWAY = (
    "begin with 'weave import --first' on one host. If you have, check that that host is up, and run "
    "'weave import --connect ADDRESS' there, with this host's address"
)
ERRORS = (Failure, DockerError, RouterError, OSError)


def move(*, is_first: bool, is_dry: bool, is_forced: bool) -> int:
    """Migrate this host, or complete an interrupted attempt; return the exit status. Raises: one of `ERRORS`."""
    saved, router = state.load(), Router.find()
    if saved is not None and saved.phase == Phase.REVERTING:
        raise Failure("this host is going back to Weave Net; run 'weave import --revert' to complete that")
    is_running = router is not None and router.is_running
    if saved is not None and saved.phase == Phase.MIGRATED and not is_running:
        log("This host is migrated already")
        return 0
    if router is None:
        raise Failure(NO_ROUTER)
    if saved is not None and saved.phase == Phase.SWITCHING and not is_running:
        log("Would complete the interrupted migration" if is_dry else "Completing the interrupted migration")
        return 0 if is_dry else _resume(router, saved)
    if not is_running:
        raise Failure(f"Weave Net is not running; start it with 'docker start {router.name}', and try again")
    if is_agent_running():
        raise Failure("weavenet's agent is running beside Weave Net; run 'weave stop', and try again")
    new = _plan(router, is_first=is_first, is_dry=is_dry)
    if is_dry:
        _describe(router, new, is_first=is_first)
    _check_risks(router, new, is_first=is_first, is_forced=is_forced)
    if is_dry:
        return 0
    if saved is not None:
        # An interrupted attempt may have changed these already.
        new.restart_policy, new.renamed = saved.restart_policy, saved.renamed
        new.was_unit_enabled, new.disabled_units = saved.was_unit_enabled, saved.disabled_units
    return _attempt(router, new, lambda: _prepare_and_switch(router, new, is_first=is_first))


def _plan(router: Router, *, is_first: bool, is_dry: bool) -> State:
    """Check that this host can be migrated, and return how. Raises: Failure."""
    router.options.check()
    if systemd_unit.MANAGER.exists() and (problems := etc_default_weave.read().problems()):
        raise Failure("\n".join(problems))
    report = router.api.report()
    check_connections(report)
    checklist.check_addresses(report)
    if report.is_encrypted and not router.password:
        raise Failure(f"Weave Net is encrypted, but its container {router.name} has no password that can be read")
    if is_first and (set(report.gateways) - {gateway_name(report)}):
        raise Failure(f"the migration has begun on {first_host(report)}; run 'weave import' without --first")
    if not is_first:
        check_first_host(report, NO_GATEWAY)
    if report.universe and not report.has_ring and not is_dry:
        log("Weave Net has not divided its address range yet; asking it to")
        router.api.request("GET", "/ring")
    new = State(Phase.PREPARING, router.api.report_text(), restart_policy=router.restart_policy)
    new.launch = _launch_options(router, new.old, is_first=is_first)
    settings_of(new.launch)
    return new


def _check_risks(router: Router, plan: State, *, is_first: bool, is_forced: bool) -> None:
    """Print the warnings. Raises: Failure if the migration would harm something, and is not forced."""
    cidrs = [cidr for item in interfaces.find_all(settings_of(plan.launch).config.bridge)[0] for cidr in item.cidrs]
    risks = list(checklist.risks(router, plan.old, is_first=is_first))
    for text in (*checklist.notes(plan.old, cidrs, is_first=is_first), *(risks if is_forced else ())):
        log(f"WARNING: {text}")
    if risks and not is_forced:
        listed = "".join(f"\n- {risk}" for risk in risks)
        raise Failure(f"nothing was changed, because:{listed}\nTo migrate regardless, add {checklist.FORCE}")


def _launch_options(router: Router, report: OldReport, *, is_first: bool) -> list[str]:
    devices = links()
    bridge = devices.get(router.options.value("weave-bridge", "weave"))
    if bridge is None:
        raise Failure("Weave Net's bridge is missing; restart Weave Net, and try again")
    docker_bridge = devices.get(router.options.value("docker-bridge"), {})
    default_dns = [f"{cidr.partition('/')[0]}:53" for cidr in cidrs_of(docker_bridge)]
    # Open connections across the gateway hang if one side has a smaller MTU than they have negotiated.
    args = [*identity_options(report), "--mtu", str(min(int(bridge["mtu"]), MTU_MAX))]
    args += router.options.translated(router.host_path, default_dns)
    # An agent waits for its peers before it allocates, so Weave Net's are added only once it runs.
    return args if is_first else [*args, first_host(report)]


def _describe(router: Router, plan: State, *, is_first: bool) -> None:
    """Print what a migration would do."""
    bridge = settings_of(plan.launch).config.bridge
    weave_interfaces, others = interfaces.find_all(bridge)
    if is_first:
        network = f"a Docker network {gateway.SUBNET}"
        log(f"Would start the migration gateway, the container {GATEWAY_CONTAINER}, in {network}")
    for interface in weave_interfaces:
        log(f"Would adopt {interface.label}: {' '.join(interface.cidrs)}")
    _warn_of(interfaces.foreign_ports(bridge, others))
    for path in [*([autostart.OLD_UNIT] if autostart.has_old_unit() else ()), *autostart.old_scripts()]:
        log(f"Would rename {path}, which is Weave Net's")
    for name, verbs in units.callers().items():
        log(f"Would let {name} call weavenet instead of Weave Net: weave {', '.join(dict.fromkeys(verbs))}")
    log(f"Would stop the container {router.name}, and carry over {len(plan.old.own_entries)} DNS records")
    log(f"Would run{', with the same password' if router.password else ''}: weave launch {shlex.join(plan.launch)}")


def _resume(router: Router, saved: State) -> int:
    if not (state.data_directory() / JOURNAL_FILE).exists():
        return _attempt(router, saved, lambda: switch.launch_after_router(router, saved))
    # An agent has run, and may have announced its ranges to other hosts.
    if not is_agent_running():
        switch.launch_after_router(router, saved)
    return _complete(saved)


def _attempt(router: Router, saved: State, start_agent: Callable[[], None]) -> int:
    try:
        start_agent()
        _await_first_host(saved)
    except (*ERRORS, KeyboardInterrupt) as error:
        log(f"The migration has failed: {str(error) or 'interrupted'}")
        with switch.uninterrupted():
            revert.roll_back(router, saved)
        raise Failure("this host remains on Weave Net; remove the cause, and try again") from error
    return _complete(saved)


def _complete(saved: State) -> int:
    try:
        is_complete = _carry_over(saved)
    except KeyboardInterrupt as error:
        raise Failure("the migration of this host is incomplete; run 'weave import' again to complete it") from error
    saved.phase = Phase.MIGRATED
    saved.save()
    log("This host is migrated. 'weave status' shows the hosts that remain")
    return 0 if is_complete else 1


def _prepare_and_switch(router: Router, saved: State, *, is_first: bool) -> None:
    saved.save()
    if is_first:
        gateway.start(router, saved.old)
    bridge = settings_of(saved.launch).config.bridge
    weave_interfaces, others = interfaces.find_all(bridge)
    for interface in weave_interfaces:
        interfaces.mark(interface)
        log(f"Adopting {interface.label}: {' '.join(interface.cidrs)}")
    _warn_of(interfaces.foreign_ports(bridge, others))
    autostart.retire(saved)
    for _ in range(ATTEMPTS_MAX):
        if switch.switch(router, saved):
            return
        saved.report = router.api.report_text()
        saved.launch = _launch_options(router, saved.old, is_first=is_first)
    raise Failure("Weave Net keeps moving address ranges between hosts; try again when fewer containers are starting")


def _await_first_host(saved: State) -> None:
    """Wait until the agent has a connection, unless this is the first host. Raises: Failure."""

    def obstacle() -> str:
        connections = json.loads(request_or_fail("GET", "/report?format=%7B%7Bjson%20.Router.Connections%7D%7D")) or ()
        if any(conn["State"] in ("established", "pending") for conn in connections):
            return ""
        return "no connection to the first host: " + "; ".join(
            f"{conn['Address']} {conn['Info']}" for conn in connections
        )

    if not gateway.is_here() and (why := wait_until_empty(obstacle, CONNECT_TIMEOUT_S)):
        raise Failure(why)


def _carry_over(saved: State) -> bool:
    """Pass the agent the state it cannot read from the kernel, and remove Weave Net's rules; return True on success."""
    settings, requests = settings_of(saved.launch), list[tuple[str, str, list[tuple[str, str]]]]()
    for holder, cidrs in saved.leases.items():
        requests += [("PUT", f"/ip/{holder}/{cidr}", []) for cidr in cidrs]
    for cidr, is_masqueraded in saved.exposed.items():
        requests.append(("POST", "/expose", [("address", cidr), ("masquerade", str(is_masqueraded).lower())]))
    request_or_fail("GET", "/ring")
    ended = _ended_holders(saved)
    for holder, name, address in (record for record in saved.records if record[0] not in ended):
        requests.append(("POST", f"/name/{holder}", [("fqdn", name), ("address", address)]))
    failures = labels.carry_over(settings.config.bridge)
    for method, path, form in requests:
        try:
            request_or_fail(method, path, form)
        except Failure as failure:
            failures.append(f"{path.split('/')[1]} {' '.join(value for _, value in form) or path}: {failure}")
    # The agent has missed the end of these containers if it preceded their records.
    for holder in _ended_holders(saved):
        request_or_fail("DELETE", f"/name/{holder}")
    for _, remove in leftovers.rule_steps(settings, keeps_dns=True):
        remove()
    try:
        request_or_fail("POST", "/connect", [("peer", target) for target in saved.old.targets])
    except Failure as failure:
        failures.append(f"peers: {failure}")
    for text in failures:
        log(f"WARNING: not carried over: {text}")
    return not failures


def _ended_holders(saved: State) -> list[str]:
    """Return the containers and endpoints that have DNS records, but no longer run. Raises: DockerError."""
    running = docker("GET", "/containers/json")
    live = {item["Id"] for item in running}
    live |= {ENDPOINT + endpoint for item in running for endpoint in interfaces.endpoints_of(item).values()}
    holders = dict.fromkeys(holder for holder, _, _ in saved.records if holder not in live)
    return [holder for holder in holders if DOCKER_ID.fullmatch(holder) or holder.startswith(ENDPOINT)]


def _warn_of(ports: Sequence[str]) -> None:
    for port in ports:
        log(f"Cannot adopt {port}, which belongs to no Docker container: it stays connected, but is not managed")
